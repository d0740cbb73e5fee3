package publish

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"golang.org/x/time/rate"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// Options say how a command publishes.
type Options struct {
	DB database.DB
	// Rules are those of the Publisher. Without LeftOut, the Command makes dead letters of rows, for which it needs Server.
	Rules
	Server replication.Server
	Late   bool // the rows may be older than what the bridge has passed
	// Open opens the sink. It is called again if a topic has changed.
	Open     func(context.Context) (sink.Sink, error)
	Evidence *delivery.Evidence // if not nil, what it withholds is left out
	// Doubted says that some rows were not sent although the Evidence takes them for delivered.
	Doubted bool
	// Prints says that no consumer gets the events, so that rows of another status are not left out.
	Prints bool
	// BeforeFirst, if not nil, is called before the first event or dead letter is sent.
	BeforeFirst func(context.Context)
	// Inflight, if not nil, learns of each event that is sent.
	Inflight *replication.Inflight
	// Fail ends the command's context: when an event fails, or when none is acknowledged for Timeout.
	Fail    func(error)
	Timeout time.Duration // 0: no limit
	Limit   *rate.Limiter // of the events per second; nil: no limit
}

// Timeout is Options.Timeout of the commands that have no flag for it.
const Timeout = 5 * time.Minute

// To returns an Options.Open for a broker.
func To(b broker.Broker, cfg broker.Config) func(context.Context) (sink.Sink, error) {
	return func(ctx context.Context) (sink.Sink, error) {
		if err := broker.CheckPrefix(b, cfg.Route.TopicPrefix); err != nil {
			return nil, err
		}
		return b.Open(ctx, cfg)
	}
}

// Command is a Publisher with a sink of its own. It is not safe for concurrent use.
type Command struct {
	*Publisher
	// Unordered is true if a row was sent that is not known to be delivered, nor to be next in the stream.
	Unordered bool

	out *direct
	// next is the position of the next dead letter. A row has no position in the WAL, so the Command makes one up: see lateFlag.
	next event.Position
	// late corrects Counts for the events that the sink has made dead letters after they were counted as delivered. The sink's goroutines
	// write it, so Finish applies it only when all events are acknowledged.
	late Counts
}

// Start opens the sink of a Command.
func Start(ctx context.Context, o Options) (*Command, error) {
	out := &direct{Options: o, watchdog: watchdog{timeout: o.Timeout, fail: o.Fail}}
	var err error
	if out.sink, err = o.Open(ctx); err != nil {
		return nil, err
	}
	var run [4]byte
	_, _ = rand.Read(run[:])                                       // crypto/rand.Read never fails
	firstIndex := uint64(binary.BigEndian.Uint32(run[:])>>2) << 32 // see lateFlag
	c := &Command{out: out, next: event.Position{SystemID: o.Server.SystemID, Timeline: o.Server.Timeline, Index: firstIndex}}
	o.Save = c.save
	c.Publisher = New(o.DB, out, o.Rules)
	out.traced = c.Traced
	c.AllowLateLetters(out.sink, c.countLate)
	return c, nil
}

func (c *Command) countLate(l *state.Letter) {
	s := delivery.DeadLetter
	if l.Kind == state.KindParked {
		s = delivery.Parked
	}
	c.late[s]++
	c.late[delivery.Delivered]--
}

// The index in the position of a row's dead letter has a flag, 30 random bits for the Command, and 32 for a counter.
const lateFlag = 1 << 62

// FoundLate reports whether a dead letter is that of a row which may be older than letters before it. run is the same for those of one Command.
func FoundLate(at event.Position) (run uint64, late bool) {
	return at.Index >> 32, !at.InWAL() && at.Index&lateFlag != 0
}

// Event publishes an event from the WAL. See Publisher.Publish.
func (c *Command) Event(ctx context.Context, ev *decode.Event, at time.Time, broken error) (_ delivery.State, err error) {
	it := Item{Event: ev, At: at, Broken: broken}
	if c.out.Evidence != nil {
		if it.Known, err = c.out.Evidence.Event(ev); err != nil {
			return it.Known, err
		}
	}
	return c.unlessWithheld(ctx, &it)
}

// Row publishes a row that was read from its table. See Publisher.Publish.
func (c *Command) Row(ctx context.Context, row *table.Row, broken *table.RowError) (_ delivery.State, err error) {
	it := Item{Event: &row.Event, At: time.Now()}
	c.out.row = row
	if broken != nil {
		it.Broken = broken
	}
	if c.out.Evidence != nil {
		if it.Known, err = c.out.Evidence.Row(row); err != nil {
			return it.Known, err
		}
	}
	if it.Known == delivery.Delivered && (c.out.Doubted || c.out.Evidence.Former.Pattern(row) != "") {
		it.Known = delivery.Unknown
	}
	it.Known = c.stateToPublish(row, it.Known)
	switch {
	case it.Known.Open():
		c.hold(&row.Event)
	case c.out.Late || it.Known == delivery.Unknown:
		c.next.Index |= lateFlag // for all later rows too, so that they keep their order
	}
	s, err := c.unlessWithheld(ctx, &it)
	if s == delivery.Delivered && it.Known == delivery.Unknown {
		c.Unordered = true
	}
	if match.Of[*UnsavedError](err) {
		return s, hint.Errorf("make the row smaller, or raise sink.max_buffered. Then run the command again",
			"%v. It is too large for a dead letter, and cannot be kept for one without a payload", row.Refuse("", Why(err)))
	}
	if e, ok := errors.AsType[*route.PoisonError](err); ok && c.LeftOut == nil {
		err = row.Poisoned(e) // the row has no position to name it by
	}
	return s, err
}

// stateToPublish corrects what the Evidence says about a row, so that only a row that is to be sent
// has a state that is not withheld. The class of a polled row counts even without Evidence.
func (c *Command) stateToPublish(row *table.Row, known delivery.State) delivery.State {
	otherStatus := !c.out.Prints && c.out.Evidence.HasOtherStatus(row)
	switch {
	case otherStatus && !known.Open():
		return delivery.LeftOut
	case known == delivery.LeftOut: // only a replay gets here with such a row, and it repeats what consumers have
		return delivery.Unknown
	case row.Class == table.ClassHeld && !known.Withheld():
		return delivery.HeldBack
	}
	return known
}

func (c *Command) unlessWithheld(ctx context.Context, it *Item) (delivery.State, error) {
	if it.Known.Withheld() {
		c.Counts[it.Known]++
		return it.Known, nil
	}
	return c.Publish(ctx, it)
}

// save implements Rules.Save. If the row is too large, the letter has no payload, and keeps the row from being pruned instead.
func (c *Command) save(l *state.Letter) bool {
	row := c.out.row
	SaveRow(l, row)
	if row.Abridged || len(l.WAL) > database.MaxLetter(c.db.Settings) {
		l.DropEvent()
		hasWholeID := l.ID != "" && l.IDHash == ""
		pollingDeletes := c.db.Database.Outbox[row.Event.Source].Progress.By == config.ByDelete
		if !hasWholeID || pollingDeletes {
			return false
		}
	}
	l.Position = c.next
	c.next.Index++
	return true
}

// SaveRow gives the dead letter of a row the form of those from the WAL. It keeps only the configured columns: others may not be published.
func SaveRow(l *state.Letter, row *table.Row) {
	layout := row.Event.Layout
	var values []pgoutput.Value
	for i, column := range layout.Columns {
		if layout.Columns.Index(column.Name) != i || layout.Types[i].OID == 0 {
			continue
		}
		value := pgoutput.Null()
		if text := row.Event.Value(i); text != nil {
			value = pgoutput.Text(text)
		}
		l.Columns = append(l.Columns, column.Name)
		l.Types = append(l.Types, layout.Types[i])
		values = append(values, value)
	}
	l.Where = row.Table()
	l.WAL = pgoutput.AppendInsert(nil, row.TableOID, values)
}

// Finish waits until everything is acknowledged.
func (c *Command) Finish(ctx context.Context) error {
	db := c.out.Options.DB
	err := c.out.AwaitAcks(ctx)
	lettered := c.out.letters != nil
	if err == nil {
		for s, n := range c.late {
			c.Counts[s] += n
		}
		lettered = lettered || c.late != Counts{}
		c.late = Counts{}
	}
	if err == nil && c.LastValues != nil {
		err = c.LastValues.Restore(ctx)
	}
	if err == nil && lettered && db.Database.ParksKeys() {
		err = state.Put(ctx, db.Store, state.LettersKey.Of(db.CheckpointKey()), fmt.Appendf(nil, `{"version":1,"next":%q}`, c.next))
	}
	return cmp.Or(context.Cause(ctx), err)
}

// Close abandons what is not acknowledged.
func (c *Command) Close() {
	c.out.closed.Store(true)
	c.out.watchdog.stop()
	c.out.sink.Close()
	if c.out.letters != nil {
		c.out.letters.Close()
	}
}
