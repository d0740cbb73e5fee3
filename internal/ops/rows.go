package ops

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/route"
)

// ReadMessages calls visit with each outbox row that q selects and the outgoing message built from it. Rows that can never be published
// are passed to q.Broken, which must be set. The row and the message are valid only until visit returns.
func ReadMessages(ctx context.Context, s *table.Snapshot, router *route.Router, q table.Query, visit func(*table.Row, *route.Message) error) error {
	m := &route.Message{}
	return s.Read(ctx, q, func(row *table.Row) error {
		err := router.Fill(ctx, m, &row.Event)
		if e, ok := errors.AsType[*route.PoisonError](err); ok {
			return q.Broken(row.Refuse(q.Table, "", e.Why()))
		}
		if err != nil {
			return err
		}
		return visit(row, m)
	})
}
