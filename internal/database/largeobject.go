package database

import (
	"context"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

// noLargeObjects is a route.Step that rejects the number of a large object. The check of the catalog cannot see every such row: the column may have had
// the type when the row was written, or its table may be one that a pattern has just found.
func noLargeObjects(_ context.Context, _ *route.Message, ev *decode.Event) error {
	if ev.Layout == nil { // the event was not decoded, but built by a caller of the sink
		return nil
	}
	for i, t := range ev.Layout.Types {
		if t.OID == pgtype.OIDOID && ev.Layout.Columns.Needed(i) && ev.Value(i) != nil {
			return route.InColumn(ev, i,
				route.Reject(route.Invalid, "%s has the type oid: it holds the number of a large object, not its content", ev.Layout.Columns[i].Name))
		}
	}
	return nil
}
