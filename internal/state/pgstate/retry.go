package pgstate

import (
	"context"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// Retry implements state.Letters. After a crash between an event and the closing of its letter, the next retry sends the event again.
func (q Letters) Retry(ctx context.Context, systemID string, cfg broker.Config) (state.Retry, error) {
	out, err := q.Broker.Open(ctx, cfg) // first, so that a retry that finds the broker busy fences nobody
	if err != nil {
		return nil, err
	}
	r := &retry{fence: fence{link: q.Store.link(), job: "retry " + systemID}, sink: out}
	if err := r.fence.claim(ctx); err != nil {
		r.Close(ctx)
		return nil, err
	}
	return r, nil
}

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
