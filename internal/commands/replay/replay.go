package replay

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/compaction"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// Options say what to replay, and where to.
type Options struct {
	DB        database.DB
	Request   Request
	Selection *Selection // nil: all events of the range
	// Rows makes a Cluster read the outbox tables, as FromTable does, and not the WAL.
	Rows bool
	// Pause stops the bridge during a replay in place without an end, so that each key ends with its newest event.
	Pause bool
	// Resume, if set, is the ID of an interrupted replay to continue. That replay's saved state overrides Request, Selection and Target.
	Resume string
	// Target selects the topics that receive the replayed events.
	Target Target
	Lines  io.Writer // if not nil, events are written here as JSON lines instead of to Kafka
	DryRun bool      // count the events without publishing them
	Rate   float64   // maximum events per second; 0 means unlimited
	// RateGiven makes a Rate of 0 replace that of a resumed replay, as any other Rate does.
	RateGiven bool
	// File is the result of database.CheckFile, if the caller has one.
	File *database.FileCheck
	// Command, if not nil, returns the command line of this replay with a correction, for the advice of a refusal.
	Command func(Correction) string
	// Say is called with each line of text for the user.
	Say func(string)
	// Note, if not nil, takes the place of Say for details and caveats, which can wait until the result is known.
	Note func(string)
	// Progress, if not nil, is called frequently, always from the same goroutine. events is the number of events published so far. part
	// is the fraction (0 to 1) of the WAL range or of the table's rows that has been read.
	Progress func(events int64, part float64)

	whole    *whole // nil for a replay that is no part of a Cluster
	probing  bool   // see probe
	checking bool   // the replay ends before its first record
}

// Target says where replayed events go: to their original topics, or to topics with a prefix before the original name.
type Target struct {
	InPlace bool   `json:"in_place,omitempty"`
	Prefix  string `json:"prefix,omitempty"` // prepended to each topic name, unless InPlace is set
}

// run holds the state of one replay.
type run struct {
	Options
	positions  *positions
	notes      state.Notes // stores the replay's progress
	span       Range
	resumed    *State               // the saved state of the replay being resumed; nil for a new replay
	from       replication.Progress // how far a resumed replay got before it was interrupted
	stream     *replication.Stream  // nil if events are read from the outbox tables instead of the WAL
	copy       *wal.Copy            // reads stream
	inflight   *replication.Inflight
	router     *route.Router // maps events to the replay's target topics
	out        *publish.Command
	evidence   *delivery.Evidence     // nil if the dead letters are not known
	lastValues *compaction.LastValues // nil unless they go to their own topics
	selector   *selector              // nil without a Selection
	writes     commands.Writes        // of a dry run
	report     Report
	fail       context.CancelCauseFunc
	at         event.LSN // end LSN of the last transaction read, for progress reports; keepalives may run ahead of a large unsent transaction

	pausing *pausing // nil without Pause
	end     pausedEnd
	closed  bool // closeOutput has run

	warning   sync.Mutex         // guards report.Warnings
	history   []checkpoint.Entry // see Window.historyFrom; nil for a resumed replay
	wasBehind bool               // warnIfBehindAtStart has warned
}

// Run replays events from the WAL. If it fails, the report says how far it got. Its errors are *bridge.Error.
func Run(ctx context.Context, o Options) (*Report, error) {
	o.Rows = false
	return start(ctx, o, func(ctx context.Context, r *run) error {
		return withConnection(ctx, o.DB, func(conn *pgx.Conn) error { return r.run(ctx, conn) })
	})
}

// replay is Run or FromTable.
func (o Options) replay(ctx context.Context) (*Report, error) {
	if o.Rows {
		return FromTable(ctx, o)
	}
	return Run(ctx, o)
}

// start sets up a new run and passes it to replay. If replay fails, start adds a hint for the user to the error.
func start(ctx context.Context, o Options, replay func(context.Context, *run) error) (*Report, error) {
	if o.Note == nil {
		o.Note = o.Say
	}
	if o.whole == nil {
		o.whole = newWhole(o)
	}
	if o.mayBeAmbiguous() {
		if _, err := start(ctx, o.probe(), replay); err != nil {
			return &Report{}, err
		}
	}

	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	r := &run{Options: o, fail: fail, report: Report{Topics: map[string]int64{}}}
	err := o.Request.checkPositions(ctx, o.DB)
	if err == nil {
		err = replay(ctx, r)
	}
	if err == nil && !r.checking {
		err = r.checkSelected()
	}
	if err != nil && ctx.Err() != nil {
		err = cmp.Or(context.Cause(ctx), err)
	}

	var left *state.Pause
	if r.pausing != nil {
		left = r.pausing.close(ctx)
	}
	report := r.report // a pointer into r would keep its buffers for as long as a Cluster has the report
	return &report, r.explain(err, left)
}

func (r *run) run(ctx context.Context, conn *pgx.Conn) (err error) {
	if r.positions, err = read(ctx, r.DB); err != nil {
		return err
	}
	r.DB = r.DB.Remember(r.positions.values)
	if r.notes, err = r.positions.store.Notes(); err != nil {
		return err
	}
	defer r.notes.Close()
	if err := r.prepare(r.positions.values); err != nil {
		return err
	}

	// The copy of the slot comes before the pause, so that no refusal stops the bridge.
	if err := r.open(ctx, conn); err != nil {
		return err
	}
	defer r.stream.Close(ctx)
	if r.pauses() {
		if err := r.pausing.begin(ctx, r.fail); err != nil {
			return err
		}
		if err := r.takeEnd(ctx, conn); err != nil {
			return err
		}
	}
	defer r.closeOutput()
	if err := r.openOutput(ctx); err != nil {
		return err
	}
	if r.checking {
		r.report.planned = r.state()
		return nil
	}

	r.announce()
	if err := r.positions.warnOfLaterChanges(ctx, conn, r.DB.Database.Publication, r.span.From, r.warnOfMissing); err != nil {
		return err
	}
	r.positions.warnOfRepair(r.stream.Timelines, r.span.From, r.warnOfMissing)
	r.warnIfSetBack()
	r.warnIfCutShort()
	r.announceOrder(ctx)
	if err := r.saveState(ctx); err != nil {
		return err
	}
	if err := r.begin(ctx); err != nil {
		return err
	}

	// Start streaming last, because from then on Postgres expects replies to its keepalives.
	end, err := r.startReading(ctx)
	if err != nil {
		return err
	}
	err = r.pump(ctx)
	if _, refused := errors.AsType[*hint.Error](err); err == nil || refused {
		flushErr := r.flush(ctx)
		if err == nil {
			err = flushErr
		}
	}
	end()
	err = r.excuseOvershoot(ctx, err)

	// The pause ends before the state is deleted, or a kill between the two would leave no way to resume.
	if err == nil {
		err = r.endPause(ctx)
	}
	return r.finish(ctx, err)
}

// begin is the last step before events are published.
func (r *run) begin(ctx context.Context) error {
	if r.DryRun || r.Lines != nil {
		return nil
	}
	r.whole.begun = true
	r.whole.stored = r.whole.stored || !r.Rows
	return r.inherit(ctx)
}

// prepare loads the state of a replay that is resumed, and what is known of its pause. values may be
// nil if there is neither.
func (r *run) prepare(values state.Values) error {
	if r.Resume != "" {
		s, err := stateIn(values, r.DB.CheckpointKey(), r.Resume)
		if err != nil {
			return err
		}
		r.whole.adopt(s, r.Options)
		r.restore(s)
		r.resumed = s
		r.span = s.Range
		r.from = replication.Progress{Flushed: s.Reached, Commit: s.OpenCommit, Index: s.OpenIndex, Last: replication.AnyTransaction}
	}

	r.report.ID = r.whole.id
	if !r.Pause {
		return nil
	}
	return r.preparePause(values)
}

// open makes a temporary copy of the slot that retains WAL for replays, and determines the LSN range to replay.
func (r *run) open(ctx context.Context, conn *pgx.Conn) (err error) {
	o := r.DB
	cfg := o.Decoding(r.DB.FormerMessages(r.positions.current))
	cfg.Guard = &history.FormerSources{
		Memory: o.Memory(), Passed: r.outside, Lenient: true,
		Warn: func(source, why string) { r.warn(source + ": " + why) },
	}
	r.copy, err = wal.New(o, r.DB.Database.RetentionSlot()).Copy(ctx, conn, state.ReplaySlotPrefix+r.report.ID, cfg)
	if err != nil {
		return err
	}
	r.stream = r.copy.Stream
	if err := r.locate(); err != nil {
		r.stream.Close(ctx)
		return err
	}
	r.copy.Seek(max(r.span.From, r.from.Flushed), r.fail)
	r.inflight = r.copy.Inflight
	return nil
}

// outside reports whether the event at a position of the open transaction is no part of the replay.
func (r *run) outside(at event.Position) bool {
	t, _ := r.copy.Decoder.Transaction()
	return !contains(r.span, t.Committed) || r.from.Covers(at.CommitLSN, at.Index)
}

// locate determines the LSN range to replay and checks that its WAL is still retained. It checks against the temporary copy of the
// retention slot, because the original may advance at any time.
func (r *run) locate() error {
	found := r.server()
	w, err := r.positions.window(r.stream.Start, found)
	if err != nil {
		return err
	}
	if r.resumed != nil {
		return r.checkResumable(w, found)
	}
	r.span, err = r.resolve(w, r.positions, found)
	r.history = w.historyFrom(r.span.Since, r.positions.current)
	return err
}

// server returns the history of the server that the stream has reached.
func (r *run) server() checkpoint.ServerState {
	return checkpoint.ServerState{Slot: r.DB.Database.RetentionSlot(), SystemID: r.stream.Server.SystemID, Timelines: r.stream.Timelines, WALEnd: r.stream.WALEnd}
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
