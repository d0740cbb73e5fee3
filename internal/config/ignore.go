package config

import (
	"fmt"
	"slices"

	"github.com/walferry/walferry/decode"
)

// Ignore names tables and prefixes of logical messages that are no sources of events, although walferry has a reason to think so. In both lists,
// * stands for any text. It takes nothing away from [Database.Outbox] or [Database.Messages].
type Ignore struct {
	Tables   []string `yaml:"tables"` // schema.table; if the schema is omitted, parsing adds "public."
	Prefixes []string `yaml:"prefixes"`
}

// ignore refuses an entry that has no effect, because it is published all the same.
func (d routingRules) ignore(path string, db *Database) {
	for i := range db.Ignore.Tables {
		at, t := fmt.Sprintf("%s.tables[%d]", path, i), Outbox{Table: db.Ignore.Tables[i]}
		d.table(at, &t)
		db.Ignore.Tables[i] = t.Table
		published := slices.ContainsFunc(slices.Concat(db.Outbox, db.Patterns), func(o Outbox) bool { return decode.Match(o.Table, t.Table) })
		d.must(!published, at, "match no entry of outbox, which publishes it all the same")
	}
	for i, prefix := range db.Ignore.Prefixes {
		published := slices.ContainsFunc(db.Messages, func(m Messages) bool { return decode.Match(m.Prefix, prefix) })
		d.must(prefix != "" && !published, fmt.Sprintf("%s.prefixes[%d]", path, i), "be a prefix that matches no entry of messages")
	}
}
