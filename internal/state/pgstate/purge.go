package pgstate

import (
	"context"

	"github.com/walferry/walferry/internal/state"
)

// MayPurge implements state.PurgeChecker.
func (q Letters) MayPurge(ctx context.Context) (may bool, err error) {
	link := q.Store.link()
	defer link.Close()
	err = link.query(ctx, `select has_column_privilege('walferry_state.dead_letters', 'wal', 'UPDATE')`, nil, []any{&may}, nil)
	return may, err
}

// Purge implements state.Letters.
func (q Letters) Purge(ctx context.Context, stub func(*state.Letter) []byte) (n state.Purged, err error) {
	const batch = 500
	link := q.Store.link()
	defer link.Close()
	var names, stubs [][]byte
	flush := func() error {
		if len(names) == 0 {
			return nil
		}
		err := link.query(ctx, `with purged as (update walferry_state.dead_letters l set wal = t.stub
			from unnest($1::bytea[], $2::bytea[]) as t(name, stub) where l.name = t.name and outcome <> '') select `+durably, []any{names, stubs}, []any{nil}, nil)
		if err == nil {
			n.Letters += len(names)
			names, stubs = nil, nil
		}
		return err
	}
	err = q.Scan(ctx, func(l *state.Letter) error {
		if !l.NeedsPurge() {
			return nil
		}
		wal := stub(l)
		if wal == nil {
			return nil
		}
		names, stubs = append(names, q.Store.nameOf(l)), append(stubs, wal)
		if len(names) < batch {
			return nil
		}
		return flush()
	})
	if err == nil {
		err = flush()
	}
	return n, err
}
