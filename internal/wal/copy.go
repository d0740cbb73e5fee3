package wal

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// Copy reads a temporary copy of a slot, which Postgres drops when Stream is closed.
type Copy struct {
	Loop
	slot Slot
	conn *pgx.Conn
}

// Copy makes a copy of the slot with that name. Call Seek, Start and Run next. From Start on, conn belongs to the Copy.
func (s Slot) Copy(ctx context.Context, conn *pgx.Conn, name string, cfg decode.Config) (_ *Copy, err error) {
	s.Config.Copy = name
	if s.Config.Conn, err = s.db.PG.Target(ctx); err != nil {
		return nil, err
	}
	stream, err := replication.Open(ctx, s.Config, conn)
	if err != nil {
		return nil, err
	}
	receive := func(context.Context) (*replication.Message, error) { return stream.Receive() }
	return &Copy{Loop{Stream: stream, Decoder: NewDecoder(stream, cfg), Receive: receive}, s, conn}, nil
}

// windowChunks limits how many events may await their acknowledgement. The unit is a chunk of up to 512 events.
const windowChunks = 4096

// Seek sets where the stream starts. fail gets the error of each event that fails.
func (c *Copy) Seek(from event.LSN, fail func(error)) {
	c.Inflight = replication.NewInflight(from, windowChunks, replication.Hooks{Failed: fail})
}

// Start starts the stream. Until end is called, it answers keepalives, watches Postgres, and runs the functions beside. fail gets their errors.
func (c *Copy) Start(ctx context.Context, fail func(error), beside ...func(context.Context) error) (end func(), err error) {
	endStream, err := c.startAt(ctx, c.Inflight.Flushed(), fail)
	if err != nil {
		return nil, err
	}
	endWatch := c.watch(ctx, fail, beside...)
	return func() {
		endStream()
		endWatch()
	}, nil
}

// startAt starts the stream, and answers its keepalives until end is called.
func (c *Copy) startAt(ctx context.Context, from event.LSN, fail func(error)) (end func(), err error) {
	if err := c.Stream.StartAt(ctx, from); err != nil {
		return nil, err
	}
	// Nobody continues from the copy, so WAL can be confirmed as soon as its events are published.
	feedback := &replication.Feedback{Stream: c.Stream, Confirmable: c.Inflight.Flushed, Tick: func(event.LSN) {}}
	unhook := context.AfterFunc(ctx, c.Stream.Interrupt)
	stop := wait.Background(ctx, fail, feedback.Run)
	return func() {
		unhook()
		stop()
	}, nil
}

// watch watches Postgres, and runs the functions beside, until end is called.
func (c *Copy) watch(ctx context.Context, fail func(error), beside ...func(context.Context) error) (end func()) {
	// Postgres waits for its walsenders when it shuts down, so watch for a shutdown and end immediately.
	watch := &replication.Watch{
		Conn: c.conn, Stream: c.Stream, Connect: c.connect, Interval: 5 * time.Second,
		Report: func(*replication.Slot) {}, Checked: func(error) {}, Connected: func(bool) {},
	}
	return wait.Background(ctx, fail, append(beside, watch.Run)...)
}

// Run is Loop.Run, but h gets an event only when other sessions can see its transaction.
func (c *Copy) Run(ctx, stop context.Context, h Handler) error {
	c.Stream.Commits.Waits = func(w *replication.CommitWait) {
		if w != nil {
			c.slot.db.Log.Warn().Msg(waitOfCommit(w).reason)
		}
	}
	return c.Loop.Run(ctx, stop, visibleOnly{Handler: h, commits: c.Stream.Commits, stop: stop})
}

// visibleOnly holds the events of a Handler back until their transactions are visible.
type visibleOnly struct {
	Handler
	commits *replication.Commits
	stop    context.Context
}

func (v visibleOnly) Event(ctx context.Context, m *replication.Message, ev *decode.Event, broken error) error {
	if commit := ev.Position.CommitLSN; !v.commits.Visible(ev.XID, commit) {
		err := v.commits.Await(ctx, v.stop, ev.XID, commit, func() time.Time { return time.Time{} })
		if errors.Is(err, replication.ErrInterrupted) {
			return ErrEnd
		}
		if err != nil {
			return err
		}
	}
	return v.Handler.Event(ctx, m, ev, broken)
}

func (c *Copy) connect(ctx context.Context) (*pgx.Conn, error) {
	cfg, err := c.slot.db.PG.Target(ctx)
	if err != nil {
		return nil, err
	}
	return cfg.Connect(ctx, pg.Session)
}
