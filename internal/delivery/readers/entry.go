package readers

import (
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/source"
)

// Entry says that a reader reads a table, or the tables of a pattern.
type Entry struct {
	// Reader is the reader's name: see NameOf.
	Reader string
	// Outbox is schema.table or a pattern, as in the reader's configuration.
	Outbox string
	// Relation is the OID of the table, or 0 for a pattern.
	Relation uint32
	// Polls is true if the reader polls, and so has no slot.
	Polls bool
	// Version is the version of the entry's format. The Release of any other version releases no row.
	Version int
	// Withdrawals counts how often the reader has taken its Release back. Work that has begun with an earlier count
	// must not go by that Release.
	Withdrawals int64
	Release

	// database is the reader's name in this configuration, or "" if it belongs to another one. See List.Expect.
	database string
	// unregistered is true if the entry is not from Postgres' table, but is expected or suspected. It releases no row.
	unregistered bool
}

// reads reports whether the entry is about a table.
func (e *Entry) reads(name string, relation uint32) bool {
	schemas, tables, _ := strings.Cut(e.Outbox, ".")
	schema, table, _ := strings.Cut(name, ".")
	byName := decode.Match(schemas, schema) && decode.Match(tables, table)
	byRelation := relation != 0 && e.Relation == relation
	return byName || byRelation
}

// Advice says how the rows that the reader holds are released.
func (e *Entry) Advice() string {
	if e.unregistered && e.database == "" {
		return "it is not registered, so there is no record of which rows it has sent. If it reads this database, run `walferry init --config ITS_FILE`, " +
			"and `walferry init` for this walferry too, with --admin-dsn if a role may not write to schema walferry_readers. " + e.HowToForget()
	}
	if e.unregistered {
		return quote.Command("database %[1]s of this configuration is not registered as a reader: run `walferry init --database %[1]s`, "+
			"with --admin-dsn if its role may not write to schema walferry_readers", e.database)
	}
	if e.database != "" { // it is in use, so the advice is not to drop it
		return e.adviceForNeighbour()
	}
	next := "it releases them within minutes after it has published them"
	if e.Why != "" {
		next += "; `walferry doctor --config ITS_FILE` explains those that it keeps as " + quote.Text(e.Why)
	}
	return next + ". " + e.HowToForget()
}

func (e *Entry) adviceForNeighbour() string {
	if e.Why != "" {
		return quote.Command("`walferry prune --dry-run --keep 1s --database %s` says how to release those that it keeps as ", e.database) + quote.Text(e.Why)
	}
	return quote.Command("it releases them within minutes after it has published them; `walferry status --database %s` shows how far it is", e.database)
}

// HowToForget says how a reader is removed from this database. It names no command, because in a copy, the reader's
// configuration is that of the original.
func (e *Entry) HowToForget() string {
	var statements []string
	if !e.unregistered {
		statements = append(statements, quote.SQL(deleteSQL(e.Reader)))
	}
	if name, polls := strings.CutPrefix(e.Reader, pollerName("")); polls {
		statements = append(statements, source.ForgetPollerSQL(name))
	}
	const when = "If this database is a copy, or that reader is not used any more, "
	switch {
	case e.Reader == unnamedPoller:
		return when + "delete its row from walferry_poll.pollers in this database"
	case len(statements) == 0:
		return when + "`walferry status` shows the slot that it has left"
	}
	return when + "run `" + strings.Join(statements, "; ") + "` in this database"
}
