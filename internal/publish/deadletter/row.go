package deadletter

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// omitted is how many bytes of a large row were not read, as in decode.Event.
type omitted struct{ all, payload int }

// withRow returns a copy of a dead letter that does not hold its event, with the values that its row has now. reason
// says why that is not possible.
func (r *retry) withRow(ctx context.Context, l *state.Letter) (_ *state.Letter, cut omitted, reason string, _ error) {
	whole := *l
	whole.Columns = nil
	whole.Types = nil
	kept, err := delivery.OpenKeptRow(ctx, r.db, r.opener.Where(l), l.ID)
	if err == nil {
		defer kept.Close(ctx)
		err = kept.Read(ctx, func(row *table.Row) {
			publish.SaveRow(&whole, row)
			cut = omitted{all: row.Event.Omitted, payload: row.Event.PayloadOmitted}
		})
	}
	if e, ok := errors.AsType[*delivery.NoRowError](err); ok {
		if l.Oversized {
			return nil, cut, "the dead letter is not read unless sink.max_buffered is raised to its size, and " + e.Reason, nil
		}
		return nil, cut, "the dead letter has no payload, and " + e.Reason, nil
	}
	return &whole, cut, "", err
}
