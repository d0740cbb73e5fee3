package recovery

import (
	"context"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/proof/table"
)

// checkFormer fails if a table that has left outbox has rows in the gap. The new checkpoint would claim that they are published.
func (r *recovery) checkFormer(ctx context.Context) error {
	_, former, err := database.CheckSources(ctx, r.DB, r.conn, r.server.SystemID)
	if err != nil || r.unmoved || r.drained { // a bridge meets these rows, or has met them
		return err
	}
	for _, t := range former {
		schema, name, _ := strings.Cut(t.Name, ".")
		n, err := r.snapshot.Count(ctx, table.Query{Table: decode.Table{Schema: schema, Name: name}, Since: r.bound.since})
		if err != nil {
			return err
		}
		if n > 0 {
			return hint.Errorf("to publish them, add it to outbox. To give them up, add it to ignore.tables (docs/guides/migrations.md)",
				"%s, but %d of its rows may not have been published", t, n)
		}
	}
	return nil
}
