package setup

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/replication"
)

// notePrefixes writes the prefixes of logical messages into a line of the publication's comment, if the role may. Nothing else in Postgres
// shows them, and Writer.Check of the package outbox looks for that line.
func (s *setup) notePrefixes(ctx context.Context) error {
	var comment string
	var owned bool
	name := replication.QuoteIdentifier(s.Database.Publication)
	err := s.owner.QueryRow(ctx, `/* walferry:comment */ select coalesce(obj_description(oid, 'pg_publication'), ''), pg_has_role(pubowner, 'USAGE')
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
	label := "slot " + s.Database.Slot + " reads messages: "
	lines := slices.DeleteFunc(strings.Split(comment, "\n"), func(line string) bool { return comment == "" || strings.HasPrefix(line, label) })
	if len(prefixes) > 0 {
		list, _ := json.Marshal(prefixes) // strings cannot fail
		lines = append(lines, label+string(list))
	}
	if noted := strings.Join(lines, "\n"); owned && noted != comment {
		if _, err := s.owner.Exec(ctx, "COMMENT ON PUBLICATION "+name+" IS "+replication.QuoteLiteral(noted)); err != nil {
			return fmt.Errorf("note the prefixes of messages in the comment of publication %s: %w", name, err)
		}
	}
	return nil
}
