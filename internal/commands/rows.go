package commands

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
)

// ReadMessages calls visit with each outbox row that the queries select, and the outgoing message built from it. If the row can never be
// published, there is no message, but the reason. If it is ignored, there is neither.
// The row and the message are valid only until visit returns.
func ReadMessages(ctx context.Context, s *table.Snapshot, router *route.Router, ignoring *database.Ignoring, queries []table.Query,
	visit func(*table.Row, *route.Message, *table.RowError) error,
) error {
	m := &route.Message{}
	return s.ReadAll(ctx, queries, func(row *table.Row, broken *table.RowError) error {
		if ignoring.Row(row) {
			return visit(row, nil, nil)
		}
		if broken != nil {
			return visit(row, nil, broken)
		}
		err := router.Fill(ctx, m, &row.Event)
		if e, ok := errors.AsType[*route.PoisonError](err); ok {
			return visit(row, nil, row.Poisoned(e))
		}
		if err != nil {
			return err
		}
		return visit(row, m, nil)
	})
}
