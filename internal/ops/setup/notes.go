package setup

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/replication"
)

// noteSources writes the tables and the prefixes of logical messages into lines of the publication's comment, if the role may. Nothing else
// in Postgres shows what walferry reads, and Writer.Check of the package outbox looks for these lines.
func (s *setup) noteSources(ctx context.Context) error {
	var comment string
	var owned bool
	name := replication.QuoteIdentifier(s.Database.Publication)
	err := s.owner.QueryRow(ctx, `/* walferry:comment */ select coalesce(obj_description(oid, 'pg_publication'), ''),
		pg_has_role(pubowner, 'USAGE') and current_setting('transaction_read_only') = 'off'
		from pg_catalog.pg_publication where pubname = $1`, s.Database.Publication).Scan(&comment, &owned)
	if err != nil {
		return fmt.Errorf("read the comment of publication %s: %w", name, err)
	}
	var prefixes []string
	for _, m := range s.Database.Messages {
		if m.Prefix != "" {
			prefixes = append(prefixes, m.Prefix)
		}
	}
	tables := []string{}
	for _, p := range s.Database.Patterns {
		tables = append(tables, p.Table)
	}
	patterns := tables
	for _, t := range s.Database.Outbox {
		if !slices.ContainsFunc(patterns, func(pattern string) bool { return decode.Match(pattern, t.Table) }) {
			tables = append(tables, t.Table)
		}
	}
	label := "slot " + s.Database.Slot + " reads "
	lines := slices.DeleteFunc(strings.Split(comment, "\n"), func(line string) bool { return comment == "" || strings.HasPrefix(line, label) })
	note := func(kind string, names []string) {
		list, _ := json.Marshal(names) // strings cannot fail
		lines = append(lines, label+kind+": "+string(list))
	}
	if note("tables", tables); len(prefixes) > 0 {
		note("messages", prefixes)
	}
	if noted := strings.Join(lines, "\n"); owned && noted != comment {
		if _, err := s.owner.Exec(ctx, "COMMENT ON PUBLICATION "+name+" IS "+replication.QuoteLiteral(noted)); err != nil {
			return fmt.Errorf("note the sources of events in the comment of publication %s: %w", name, err)
		}
	}
	return nil
}
