package replay

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/time/rate"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
)

// Options say what to replay, and where to.
type Options struct {
	wiring.Options
	Request Request
	// Resume, if set, is the ID of an interrupted replay to continue. That replay's saved range and target override Request and Target.
	Resume string
	// Target selects the topics that receive the replayed events.
	Target Target
	Lines  io.Writer // if not nil, events are written here as JSON lines instead of to Kafka
	DryRun bool      // count the events without publishing them
	Rate   float64   // maximum events per second; 0 means unlimited
	// Say is called with each line of text for the user.
	Say func(string)
	// Progress, if not nil, is called frequently, always from the same goroutine. events is the number of events published so far. part
	// is the fraction (0 to 1) of the WAL range or of the table's rows that has been read.
	Progress func(events int64, part float64)
}

// Target says where replayed events go: to their original topics, or to topics with a prefix before the original name.
type Target struct {
	InPlace bool   `json:"in_place,omitempty"`
	Prefix  string `json:"prefix,omitempty"` // prepended to each topic name, unless InPlace is set
}

// run holds the state of one replay.
type run struct {
	Options
	started   time.Time
	positions *positions
	notes     state.Notes // stores the replay's progress
	span      Range
	resumed   *State               // the saved state of the replay being resumed; nil for a new replay
	from      replication.Progress // how far a resumed replay got before it was interrupted
	stream    *replication.Stream  // nil if events are read from the outbox tables instead of the WAL
	decoder   *decode.Decoder
	inflight  *replication.Inflight
	router    *route.Router // maps events to the replay's target topics
	out       output
	report    Report
	limit     *rate.Limiter // limits events per second; nil means unlimited
	fail      context.CancelCauseFunc
	at        event.LSN // end LSN of the last transaction read, for progress reports; keepalives may run ahead of a large unsent transaction
}

// Run replays events from the WAL. If it fails, the report says how far it got. Its errors are *bridge.Error.
func Run(ctx context.Context, o Options) (*Report, error) {
	return start(ctx, o, func(ctx context.Context, r *run) error {
		return withConnection(ctx, o.Options, func(conn *pgx.Conn) error { return r.run(ctx, conn) })
	})
}

// start sets up a new run and passes it to replay. If replay fails, start adds a hint for the user to the error.
func start(ctx context.Context, o Options, replay func(context.Context, *run) error) (*Report, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	r := &run{Options: o, fail: fail, report: Report{Topics: map[string]int64{}}}
	if o.Rate > 0 {
		r.limit = rate.NewLimiter(rate.Limit(o.Rate), max(1, int(o.Rate/10)))
	}
	err := replay(ctx, r)
	if err != nil && ctx.Err() != nil {
		err = cmp.Or(context.Cause(ctx), err)
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		err = interrupted(r.resumable(), err)
	}
	if r.positions != nil { // only a replay from the WAL loads checkpoints; a replay from tables does not
		err = replayError(err)
	}
	err = bridge.Explain(o.Database.Name, err)
	if e, ok := errors.AsType[*bridge.Error](err); ok && e.Hint == "" && r.resumable() != "" {
		e.Hint = resumeHint(r.resumable())
	}
	return &r.report, err
}

func (r *run) run(ctx context.Context, conn *pgx.Conn) (err error) {
	if r.positions, err = read(ctx, r.Options.Options); err != nil {
		return err
	}
	if r.notes, err = r.positions.store.Notes(); err != nil {
		return err
	}
	defer r.notes.Close()
	if err := r.prepare(); err != nil {
		return err
	}
	if err := r.open(ctx, conn); err != nil {
		return err
	}
	defer r.stream.Close(ctx)
	if r.out, err = r.output(ctx); err != nil {
		return err
	}
	defer r.out.Close()
	r.announce()
	if err := r.saveState(ctx); err != nil {
		return err
	}
	// Start streaming last, because from then on Postgres expects replies to its keepalives.
	if err := r.stream.StartAt(ctx, r.inflight.Flushed()); err != nil {
		return err
	}
	end := r.startBackground(ctx, conn)
	err = r.pump(ctx)
	if _, refused := errors.AsType[*hint.Error](err); err == nil || refused {
		if flushErr := r.out.Flush(ctx); err == nil {
			err = flushErr
		}
	}
	end()
	return r.finish(ctx, err)
}

// prepare generates the ID of a new replay, or loads the saved state of the replay being resumed.
func (r *run) prepare() error {
	if r.Resume == "" {
		var random [3]byte
		_, _ = rand.Read(random[:]) // crypto/rand.Read never fails
		r.started = time.Now().UTC()
		r.report.ID = r.started.Format("20060102_150405_") + hex.EncodeToString(random[:])
		return nil
	}
	s, err := r.positions.state(r.Resume)
	if err != nil {
		return err
	}
	r.resumed = s
	r.report.ID, r.started, r.span, r.Target = s.ID, s.Started, s.Range, s.Target
	r.from = replication.Progress{Flushed: s.Reached, Commit: s.OpenCommit, Index: s.OpenIndex, Last: replication.AnyTransaction}
	return nil
}

// open makes a temporary copy of the slot that retains WAL for replays, determines the LSN range to replay, and sets up the decoder.
func (r *run) open(ctx context.Context, conn *pgx.Conn) error {
	_, published := r.Tables()
	db := r.Database
	cfg := replication.Config{
		Slot: db.RetentionSlot(), Copy: "walferry_replay_" + r.report.ID, Publication: db.Publication, Tables: published,
		LocalOnly: db.SkipReplicated,
	}
	var err error
	if cfg.Conn, err = r.ConnConfig(); err != nil {
		return err
	}
	if r.stream, err = replication.Open(ctx, cfg, conn); err != nil {
		return err
	}
	if err := r.locate(); err != nil {
		r.stream.Close(ctx)
		return err
	}
	dec := r.DecodeConfig()
	if r.FormerMessages(r.positions.current) {
		dec.Messages[0].Prefix = config.FormerPrefix
	}
	dec.OIDs, dec.SystemID, dec.Timeline = r.stream.Publication.OIDs, r.stream.Server.SystemID, func(l event.LSN) uint32 { return r.stream.Timelines.Of(l) }
	r.decoder = decode.NewDecoder(dec)
	r.stream.OnLargeMessage(r.decoder.Abridge)
	r.inflight = replication.NewInflight(max(r.span.From, r.from.Flushed), windowChunks, replication.Hooks{Failed: r.fail})
	return nil
}

// windowChunks limits how many events may await Kafka's acknowledgement. The unit is a chunk of up to 512 events.
const windowChunks = 4096

// locate determines the LSN range to replay and checks that its WAL is still retained. It checks against the temporary copy of the
// retention slot, because the original may advance at any time.
func (r *run) locate() error {
	found := checkpoint.ServerState{Slot: r.Database.RetentionSlot(), SystemID: r.stream.Server.SystemID, Timelines: r.stream.Timelines, WALEnd: r.stream.WALEnd}
	w, err := r.positions.window(r.stream.Start, found)
	if err != nil {
		return err
	}
	if r.resumed != nil {
		return r.resumed.checkResumable(w, found)
	}
	r.span, err = r.Request.resolve(w, r.positions, found)
	return err
}

// startBackground starts goroutines that reply to keepalives, monitor Postgres and save the replay's progress. They take ownership of the
// sql connection, and run until end is called.
func (r *run) startBackground(ctx context.Context, sql *pgx.Conn) (end func()) {
	beside, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	feedback := &replication.Feedback{
		// Only this replay uses the temporary copy of the retention slot, so WAL can be confirmed as soon as its events are published.
		Stream: r.stream, Confirmable: r.inflight.Flushed, Tick: func(event.LSN) {},
	}
	// Postgres waits for its walsenders when it shuts down, so watch for a shutdown and end the replay immediately.
	watch := &replication.Watch{
		Conn: sql, Stream: r.stream, Connect: r.ConnectSQL, Interval: 5 * time.Second,
		Report: func(*replication.Slot) {}, Checked: func(error) {}, Connected: func(bool) {},
	}
	for _, f := range []func(context.Context) error{feedback.Run, watch.Run, r.saveRegularly} {
		wg.Go(func() {
			if err := f(beside); err != nil {
				r.fail(err)
			}
		})
	}
	unhook := context.AfterFunc(ctx, r.stream.Interrupt)
	return func() {
		unhook()
		cancel()
		wg.Wait()
	}
}

// pump reads the replication stream and publishes the events in the replay's LSN and time range. It returns nil at the end of that range.
func (r *run) pump(ctx context.Context) error {
	if r.span.From >= r.span.To || r.from.Flushed >= r.span.To {
		return nil
	}
	var inRange bool
	var events int64 // of the open transaction
	var ended time.Time
	for m := (*replication.Message)(nil); ; {
		var err error
		if !r.decoder.More() {
			m, err = r.stream.Receive()
		}
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			return r.unsendable(err)
		case m.Keepalive():
			r.inflight.Keepalive(m.WALEnd)
			r.progress()
			if m.WALEnd >= r.span.To {
				return nil
			}
			continue
		}
		c, err := r.decoder.Decode(m.Data)
		if poison, ok := errors.AsType[*decode.ContractError](err); ok && !(inRange && poison.AllRows) {
			if inRange {
				r.report.Unpublished++
			}
			continue
		}
		if err != nil {
			return err
		}
		switch c.Kind {
		case decode.Begin:
			if c.CommitLSN >= r.span.To || r.span.endedBefore(c.CommitTime) {
				return nil
			}
			inRange, events = r.span.contains(c.CommitTime), 0
			r.stream.SetCommitTime(c.CommitTime)
			r.inflight.Begin(c.CommitLSN, c.CommitTime)
		case decode.Row, decode.Message:
			if now := time.Now(); now.Sub(ended) >= saveInterval { // let the saved progress advance within a large, rate-limited transaction
				ended = now
				r.inflight.EndChunk()
			}
			if !inRange || r.from.Covers(c.Event.Position.CommitLSN, c.Event.Position.Index) {
				continue
			}
			if err := r.publish(ctx, &c.Event, m.At, nil); err != nil {
				return err
			}
			events++
			r.progress()
		case decode.Commit:
			r.report.Transactions += min(events, 1)
			if err := r.inflight.Commit(c.EndLSN); err != nil {
				return err
			}
			r.at = c.EndLSN
			r.progress()
			if c.EndLSN >= r.span.To {
				return nil
			}
		}
	}
}

// unsendable adds a hint on how to skip the current transaction if err means that Postgres cannot send one of its changes. It returns
// other errors unchanged.
func (r *run) unsendable(err error) error {
	t, open := r.decoder.Transaction()
	if _, refused := errors.AsType[*replication.ServerError](err); !refused || !open || !replication.CannotSend(err) {
		return err
	}
	return hint.Errorf("everything before that event is replayed. To replay what follows the transaction: --from-lsn "+(t.Next.CommitLSN+1).String(),
		"transaction %d cannot be replayed from event %s on: %v", t.XID, t.Next, err)
}

// publish sends an event to the replay's output. A poison event that the bridge could not publish either is counted and skipped. For an
// event read from a table, the done callback is called once the event is published or has failed. For a WAL event, done must be nil.
func (r *run) publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error {
	if r.limit != nil {
		if err := r.limit.Wait(ctx); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	}
	var err error
	wal := done == nil
	if wal {
		if done, err = r.inflight.Add(ctx, ev.Position.Index); err != nil {
			return err
		}
	}
	topic, err := r.router.Topic(ev)
	if err == nil {
		err = r.out.Publish(ctx, ev, at, done)
	}
	if err != nil && wal {
		r.inflight.Withdraw(ev.Position.Index)
	}
	if r.alwaysPoison(ctx, ev, err) {
		r.report.Unpublished++
		return nil
	}
	if err != nil {
		return err
	}
	place := Place{ev.Position, ev.Committed}
	if r.report.Events == 0 {
		r.report.First = place
	}
	r.report.Last = place
	r.report.Events++
	r.report.Topics[topic]++
	return nil
}

// alwaysPoison reports whether err says that ev is poison, and it would be so in its original topic too.
func (r *run) alwaysPoison(ctx context.Context, ev *decode.Event, err error) bool {
	_, poison := errors.AsType[*route.PoisonError](err)
	if poison && !r.Target.InPlace {
		_, poison = errors.AsType[*route.PoisonError](route.New(r.RouteConfig()).Fill(ctx, &route.Message{}, ev))
	}
	return poison
}

// finish deletes the replay's saved state if the replay is complete. Otherwise it saves the progress so that the replay can be resumed.
func (r *run) finish(ctx context.Context, err error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finishTimeout)
	defer cancel()
	r.report.Complete = err == nil
	r.inflight.EndChunk()
	return errors.Join(err, r.saveState(ctx))
}

const finishTimeout = 15 * time.Second
