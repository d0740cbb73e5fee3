package sim

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/memstate"
	"github.com/walferry/walferry/sink"
)

var writeUnanswered = fault{name: "window: checkpoint stored, and its answer lost", breaks: true, only: slotToWindow, plan: planNext}

// store is the world's store in memory, as one process sees it: a dead process writes nothing, and a frozen one waits.
type store struct {
	*memstate.Store
	process *process
}

func (s store) Acquire(ctx context.Context, systemID string) (checkpoint.Store, error) {
	p, h := s.process, s.process.world.history
	p.requests(int16(kmsg.InitProducerID))
	if err := p.reach(ctx); err != nil {
		return nil, err
	}
	if p.hasSuccessor() {
		p.world.struck(&lateInit)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.opens(p.latestStream())
	w, err := s.Store.Acquire(ctx, systemID)
	return storeWriter{w, p}, err
}

func (s store) Notes() (state.Notes, error) {
	n, err := s.Store.Notes()
	return storeNotes{n, s.process}, err
}

type storeNotes struct {
	state.Notes
	process *process
}

func (n storeNotes) Put(ctx context.Context, key string, value []byte) error {
	if err := n.process.reach(ctx); err != nil {
		return err
	}
	return n.Notes.Put(ctx, key, value)
}

// storeWriter judges each checkpoint that it stores.
type storeWriter struct {
	checkpoint.Store
	process *process
}

func (s storeWriter) Write(ctx context.Context, values map[string][]byte) error {
	p, h := s.process, s.process.world.history
	p.requests(int16(kmsg.EndTxn))
	if err := p.reach(ctx); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := s.Store.Write(ctx, values); err != nil || values[checkpointKey] == nil {
		return err
	}
	c, err := checkpoint.Parse(values[checkpointKey])
	if err != nil {
		p.world.violate("checkpoint: %v", err)
		return err
	}
	h.judge(c)
	if p.world.strikesNow(&writeUnanswered) != nil {
		return checkpoint.ErrUnanswered
	}
	return nil
}

// letters are the world's dead letters, as one process sees them.
type letters struct {
	*memstate.Letters
	process *process
}

func (q letters) Writer() state.LetterWriter { return letterWriter{q.Letters.Writer(), q.process} }

type letterWriter struct {
	state.LetterWriter
	process *process
}

func (w letterWriter) Add(ctx context.Context, beside sink.Sink, l *state.Letter, at time.Time, done func(error)) error {
	if err := w.process.reach(ctx); err != nil {
		return err
	}
	return w.LetterWriter.Add(ctx, beside, l, at, func(err error) {
		w.process.world.table.letter(l.ID)
		done(err)
	})
}
