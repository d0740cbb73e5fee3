package catchup

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// Config says how a database catches up.
type Config struct {
	ConnConfig func(context.Context) (pg.Target, error)
	Readers    int   // at most so many decode at once
	After      int64 // bytes of WAL that are worth a catch-up
	ReadBuffer int   // as that of the stream
	Log        zerolog.Logger
}

// Source says what a Leg reads.
type Source struct {
	Stream *replication.Stream // of Slot; the leg does not read it
	Slot   string
	// From is where the leg starts. The slot must not pass it before the first message.
	From event.LSN
	// To, if not 0, is the end of the WAL that is wanted. Without it, the leg ends in time for the slot to free WAL.
	To event.LSN
	// Left is the backlog after From, and Wasted what the scouts of earlier legs have read of it in vain, in bytes. Neither counts with To.
	Left, Wasted int64
	// Abridge shortens a large message, as for Stream.OnLargeMessage.
	Abridge func(part []byte, rest int) []byte
}

// ErrOver says that a leg has no more messages. It may come inside of a transaction.
var ErrOver = errors.New("a leg of the catch-up is over")

// Leg supplies the messages of consecutive ranges of WAL, and a keepalive after each range. One goroutine may use it.
type Leg struct {
	Config
	Source
	// Why is set when Next has returned ErrOver. It is nil if the leg has read all that it could.
	Why error

	cancel  context.CancelFunc
	running sync.WaitGroup
	results chan *result // in the order of the WAL
	planned error        // what the planner has returned; set when results is closed
	spare   chan *batch  // for reuse
	readers atomic.Int64
	spilled atomic.Int64
	scouted atomic.Int64 // bytes of WAL
	// planning is the pid of the process that the planner calls, and awaited points to the pid of the one that Next waits for.
	planning atomic.Uint32
	awaited  atomic.Pointer[atomic.Uint32]

	result  *result
	batch   *batch
	next    int // index of the next message in batch
	message replication.Message
	waited  time.Duration // for Postgres
}

// Begin starts a leg, which the caller must close.
func (c Config) Begin(ctx context.Context, s Source) *Leg {
	l := &Leg{Config: c, Source: s, results: make(chan *result, c.Readers), spare: make(chan *batch, 4), batch: &batch{}}
	ctx, l.cancel = context.WithCancel(ctx)
	l.running.Go(func() {
		defer close(l.results)
		l.planned = l.plan(ctx)
	})
	return l
}

// Close ends the readers, and waits for that.
func (l *Leg) Close() {
	l.cancel()
	l.running.Wait()
}

// More reports whether Next returns without waiting.
func (l *Leg) More() bool { return l.next < len(l.batch.ends) }

// Next returns the next message, which is valid until the next call. If it would wait and interrupt is closed, it fails with
// replication.ErrInterrupted, and can be called again. Its only other error is ErrOver.
func (l *Leg) Next(interrupt <-chan struct{}) (*replication.Message, error) {
	for !l.More() {
		end, err := l.await(interrupt)
		if err != nil {
			return nil, err
		}
		if end != 0 {
			l.message = replication.Message{WALEnd: end, At: time.Now()}
			return &l.message, nil
		}
	}
	b, start := l.batch, 0
	if l.next > 0 {
		start = b.ends[l.next-1]
	}
	end := b.ends[l.next]
	l.next++
	l.message = (replication.Message{Data: b.data[start:end:end], At: b.at})
	if end-start > l.ReadBuffer {
		l.message.Data = l.Abridge(l.message.Data, 0)
	}
	return &l.message, nil
}

// await waits for the next batch, or for the end of a range, which it returns.
func (l *Leg) await(interrupt <-chan struct{}) (end event.LSN, err error) {
	defer func(began time.Time) { l.waited += time.Since(began) }(time.Now())
	defer l.awaited.Store(nil)
	if l.result == nil {
		l.awaited.Store(&l.planning)
		select {
		case l.result = <-l.results:
		case <-interrupt:
			return 0, replication.ErrInterrupted
		}
	}
	if l.result == nil {
		l.Why = l.planned
		return 0, ErrOver
	}
	l.awaited.Store(&l.result.pid)
	select {
	case b := <-l.result.batches:
		if b != nil {
			l.recycle()
			l.batch, l.next = b, 0
			return 0, nil
		}
	case <-interrupt:
		return 0, replication.ErrInterrupted
	}
	if l.Why = l.result.err; l.Why != nil {
		return 0, ErrOver
	}
	end, l.result = l.result.end, nil
	return end, nil
}

// Awaited returns the pid of the process in Postgres that Next waits for, or 0. Any goroutine may call it.
func (l *Leg) Awaited() uint32 {
	if pid := l.awaited.Load(); pid != nil {
		return pid.Load()
	}
	return 0
}

// recycle offers the present batch to the readers, unless a large message has made it grow.
func (l *Leg) recycle() {
	if size := cap(l.batch.data); size > 0 && size <= l.ReadBuffer {
		select {
		case l.spare <- l.batch:
		default:
		}
	}
}

// Refusal returns why the leg has ended early, or nil if it has not.
func (l *Leg) Refusal() error {
	if errors.Is(l.Why, errLegTime) {
		return nil
	}
	return l.Why
}
