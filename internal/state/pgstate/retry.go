package pgstate

import (
	"context"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

type retry struct {
	fence    fence
	sink     sink.Sink
	names    [][]byte // of the letters that the next Commit closes
	outcomes []string
}

func (r *retry) Sink() sink.Sink { return r.sink }

func (r *retry) Resolve(_ context.Context, l *state.Letter, how state.Outcome) error {
	r.names, r.outcomes = append(r.names, r.fence.store.nameOf(l)), append(r.outcomes, string(how))
	return nil
}

func (r *retry) Commit(ctx context.Context) error {
	if err := r.sink.Flush(ctx); err != nil {
		return err
	}
	err := r.fence.write(ctx, `closed as (update walferry_state.dead_letters l set outcome = t.outcome
		from held, unnest($2::bytea[], $3::text[]) as t(name, outcome) where l.name = t.name)`, r.names, r.outcomes)
	if err == nil {
		r.names, r.outcomes = nil, nil
	}
	return err
}

func (r *retry) Close(context.Context) {
	r.sink.Close()
	r.fence.Close()
}
