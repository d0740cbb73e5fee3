package poll

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Proof implements source.Source.
func (s Source) Proof(ctx context.Context) (source.Proof, error) {
	conn, err := s.db.Connect(ctx)
	if err != nil {
		return source.Proof{}, err
	}
	defer pg.Disconnect(ctx, conn)
	r, values, err := s.db.Look(ctx, conn)
	if err != nil {
		return source.Proof{Rows: &source.RowProof{Problem: err}, Polled: true}, nil
	}
	return s.db.ProofOf(&r, values), nil
}

// ProofAfter implements source.Source. The values must match the Record, so it reads both.
func (s Source) ProofAfter(ctx context.Context, _ state.Values, _ string) (source.Proof, error) {
	return s.Proof(ctx)
}

// AwaitProof implements source.Source. Each row shows whether it is delivered. So it needs a bridge, and fails during a pause, only if all
// is true and rows are pending.
func (s Source) AwaitProof(ctx context.Context, conn *pgx.Conn, w source.Wait, all bool) (now source.Moment, p source.Proof, err error) {
	from := s.of.Source()
	now, _, err = from.Verify(ctx, conn)
	if err == nil && all && from.Await(ctx, conn, now, source.Wait{}) != nil {
		err = halt.AwaitBridge(ctx, s.of, conn, now, w)
	}
	if err == nil {
		p, err = from.Proof(ctx)
	}
	return now, p, err
}

// Passed implements source.Source.
func (Source) Passed(state.Values) (*checkpoint.Checkpoint, error) {
	return &checkpoint.Checkpoint{}, nil
}

// ReadServer implements source.Source.
func (Source) ReadServer(ctx context.Context, conn *pgx.Conn) (replication.Server, error) {
	return ReadServer(ctx, conn)
}
