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
	"github.com/walferry/walferry/internal/wal/catchup"
	"github.com/walferry/walferry/replication"
)

// Copy reads a temporary copy of a slot, which Postgres drops when Stream is closed.
type Copy struct {
	Loop
	slot Slot
	conn *pgx.Conn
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

// CatchUp is Start, but readers decode the WAL up to an LSN, if that is far enough. If they cannot, say gets the reason.
func (c *Copy) CatchUp(ctx context.Context, cfg catchup.Config, to event.LSN, say func(why error), fail func(error),
	beside ...func(context.Context) error,
) (end func(), err error) {
	from := c.Inflight.Flushed()
	if to < from+event.LSN(cfg.After) {
		return c.Start(ctx, fail, beside...)
	}
	source := catchup.Source{Stream: c.Stream, Slot: c.slot.Config.Copy, From: from, To: to, Abridge: c.Decoder.Abridge}
	h := &hurry{copy: c, leg: cfg.Begin(ctx, source), say: say}
	ends := []func(){h.leg.Close, c.watch(ctx, fail, beside...)}
	h.stream = func(from event.LSN) error {
		end, err := c.startAt(ctx, from, fail)
		if err == nil {
			ends = append(ends, end)
		}
		return err
	}
	c.Receive = h.receive
	return func() {
		for _, end := range ends {
			end()
		}
	}, nil
}
