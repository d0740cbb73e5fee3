package recovery

import (
	"context"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/proof/table"
)

// checkFormer fails if a table that was removed from the configuration has rows in the gap. The new checkpoint would
// claim that they are published.
func (r *recovery) checkFormer(ctx context.Context, pg *primary, p plan, snapshot *table.Snapshot) error {
	_, former, err := database.CheckSources(ctx, r.DB, pg.conn, pg.server.SystemID)
	if err != nil {
		return err
	}
	if p.slotUnmoved || r.drained { // a bridge will get these rows from the slot, or has got them
		return nil
	}
	for _, t := range former {
		schema, name, _ := strings.Cut(t.Name, ".")
		n, err := snapshot.Count(ctx, table.Query{Table: decode.Table{Schema: schema, Name: name}, Since: p.bound.since})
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
