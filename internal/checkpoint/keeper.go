package checkpoint

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

// Store is a key-value store for one slot's checkpoints. It has a single writer: opening it fences the previous writer, on any host. After a failed
// Write it must be reopened. Only Close may be called concurrently with other methods.
type Store interface {
	// Values returns what the store holds. The caller must not change it, and may not use it during a Write.
	Values() map[string][]byte
	// Write writes values in one transaction, or fails with ErrFenced or, after a timeout of its own, with ErrUnanswered. A nil value
	// removes its key. After an error it is not known whether the values are written.
	Write(ctx context.Context, values map[string][]byte) error
	// Close closes the store without waiting. A Write in progress fails.
	Close()
}

// ErrFenced is the error of a Write after another instance has opened the same checkpoints.
var ErrFenced = errors.New("another instance has taken over")

// ErrUnanswered is the error of a Write that the brokers did not answer in time.
var ErrUnanswered = errors.New("the brokers did not answer")

// Keeper writes the checkpoints of one replication session. It allows an LSN to be confirmed to Postgres only after a checkpoint covers it.
type Keeper struct {
	Store Store
	Key   string // the Store key of the current checkpoint
	// Interval is the minimum time between two checkpoints.
	Interval time.Duration
	// Hurry reports whether Run should checkpoint new progress without waiting for Interval.
	Hurry func() bool
	// Waiting, if not nil, reports whether events wait for their acknowledgement.
	Waiting func() bool
	// Progress returns how far the events of the session are acknowledged.
	Progress func() replication.Progress
	// Written, if not nil, is called after each checkpoint.
	Written func(*Checkpoint)
	// Transaction, if not nil, is the Kafka transaction of events that is committed together with each checkpoint (exactly-once).
	Transaction Transaction
	// Due signals Run to write a checkpoint now, because events are waiting for their Kafka transaction to commit. It may be nil.
	Due <-chan struct{}
	// NextTick, if not nil, returns the channel that tells Run when to look for progress next. By default it looks every 100 ms.
	NextTick func() <-chan time.Time
	// Kept is how long entries of the time-to-LSN index are kept. Values below a week count as a week.
	Kept time.Duration
	// Ends, if not nil, returns the encoded end offsets of acknowledged events, by topic. Changed values are written with the next checkpoint, under
	// Key + EndKey + topic.
	Ends func() map[string][]byte
	// EndIsUrgent, if not nil, reports whether a changed value of Ends must be written with the next checkpoint, however many others have changed.
	EndIsUrgent func(topic string, stored, end []byte) bool
	// AwaitEnds, if not nil, is called before Ends is read for a checkpoint. It waits for the acknowledgements that make a value urgent.
	AwaitEnds func(context.Context) error
	// Membership, if not nil, returns the current state of the publication. Tables that match a pattern come and go during a session.
	Membership func() replication.Membership

	// Beside, if not nil, is called before checkpoint c is written. It may set c.Streak and c.Totals, and returns values to write with c. Those that the
	// Store has already are left out.
	Beside func(c *Checkpoint) map[string][]byte
	// Changed, if not nil, reports whether Beside has values that must be written even without progress.
	Changed func() bool
	// ConfiguredMessages, if true, sets Checkpoint.ConfiguredMessages. If false, the stored value is kept; a slot's first checkpoint gets true.
	ConfiguredMessages bool
	// UnknownMessages, if true, sets Checkpoint.UnknownMessages. That stays until ConfiguredMessages is true.
	UnknownMessages bool

	resumed  replication.Progress             // the progress from which the session resumed; set by Begin
	durable  atomic.Uint64                    // the LSN of the last checkpoint written
	doubted  atomic.Uint64                    // if not 0, the only LSN that may be confirmed until Trust is called
	observed atomic.Pointer[replication.Slot] // slot state whose snapshot LSN no checkpoint has reached yet, or nil

	next  Checkpoint           // template for the next checkpoint; its Time is that of the last one written
	last  replication.Progress // the progress in the last checkpoint written
	tried []byte               // the checkpoint last passed to Store.Write, even if the write failed; see Reopen
	wrote time.Time            // next.Time with its monotonic reading, for intervals
	asked time.Time            // when postpones last asked the Store
}

// Transaction is an open Kafka transaction with events. The checkpoint that is committed in it covers exactly these events.
type Transaction interface {
	// Pause waits until no event is being published, and blocks publishing until resume is called. Call the other methods only while paused.
	Pause(context.Context) (resume func(), err error)
	// Submitted returns the progress that covers every event handed to the producer, acknowledged or not.
	Submitted() replication.Progress
	// Cut closes the Kafka transaction to new events. Events published later go into the next transaction.
	Cut()
	// Committed is called once the Kafka transaction is committed and the next one is open. It is not called after a failed Store.Write.
	Committed()
}

// EndKey is part of the key under which a topic's end offsets are stored: checkpoint key + EndKey + topic.
const EndKey = "/end/"

const (
	// tick is how often a Keeper checks for progress.
	tick = 100 * time.Millisecond
	// pauseTimeout bounds Transaction.Pause, because brokers that do not answer may block a publisher.
	pauseTimeout = 20 * time.Second
	// endsAfter is how long changed end offsets (Keeper.Ends) wait for a regular checkpoint before one is written just for them. A checkpoint lacks
	// the offsets of its last events, which are acknowledged only after it is encoded. Waiting for them would cost each Kafka transaction another
	// round trip.
	endsAfter = 10 * time.Second
	// endsAtOnce limits the number of values written with one checkpoint. End offsets of further topics follow with later checkpoints, unless they are urgent.
	endsAtOnce = 100
)

// Begin sets the resume position. Call it once, before any other method. If rewrite is true it also writes a checkpoint; otherwise the
// stored one is already correct.
func (k *Keeper) Begin(ctx context.Context, s ServerState, r Resume, rewrite bool) error {
	k.next = Checkpoint{Version: version, SystemID: s.SystemID, Timeline: s.Timelines.Current(), Membership: s.Membership, Snapshot: r.Snapshot}
	before, err := Parse(k.Store.Values()[k.Key])
	k.next.ConfiguredMessages = k.ConfiguredMessages || err != nil || before.ConfiguredMessages
	k.next.UnknownMessages = !k.ConfiguredMessages && (k.UnknownMessages || err == nil && before.UnknownMessages)
	k.next.TimelineBegan, _, _ = s.Timelines.Bounds(k.next.Timeline)
	k.resumed, k.last = r.From, r.From
	if r.Doubt != (replication.Transaction{}) {
		k.doubted.Store(uint64(s.Start))
	}
	if rewrite {
		return k.write(ctx, r.From)
	}
	k.durable.Store(uint64(r.From.Flushed))
	return nil
}

// Trust marks the stored checkpoint as belonging to this server. If Resume.Doubt was set, no progress is checkpointed or confirmed until then.
func (k *Keeper) Trust() { k.doubted.Store(0) }

// Confirmable returns the highest LSN that may be confirmed to Postgres.
func (k *Keeper) Confirmable() event.LSN {
	if start := k.doubted.Load(); start != 0 {
		return event.LSN(start)
	}
	return min(k.Progress().Flushed, event.LSN(k.durable.Load()))
}

// Observe saves the transaction snapshot in s for the first checkpoint that reaches the snapshot's LSN. Until then it ignores newer snapshots;
// otherwise, under load, checkpoints would never catch up with one.
func (k *Keeper) Observe(s *replication.Slot) {
	if s.Snapshot != "" {
		k.observed.CompareAndSwap(nil, s)
	}
}

// Run writes checkpoints until ctx is done. A write in progress is canceled only by the second context, writing. After an error, nothing more may be
// written unless Reopen replaces the Store.
func (k *Keeper) Run(ctx, writing context.Context) error {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for {
		next := ticker.C
		if k.NextTick != nil {
			next = k.NextTick()
		}
		due := true
		select {
		case <-ctx.Done():
		case now := <-next:
			due = k.Hurry() || now.Sub(k.wrote) >= k.Interval && !k.postpones(writing, now)
		case <-k.Due:
		}
		if ctx.Err() != nil { // select may pick another case although ctx is done; Keeper.Last writes the final checkpoint
			return nil
		}
		if due {
			if err := k.writeProgress(writing, endsAfter); err != nil {
				return err
			}
		}
	}
}

// Last writes the session's final checkpoint if there is new progress or topic end offsets have changed. Run must have returned.
func (k *Keeper) Last(ctx context.Context) error { return k.writeProgress(ctx, 0) }

// Pass skips ahead: it writes a checkpoint at lsn even if the session has not reached it. last is the last transaction before lsn.
func (k *Keeper) Pass(ctx context.Context, lsn event.LSN, last replication.Transaction) error {
	return k.write(ctx, Merge(k.resumed, replication.Progress{Flushed: lsn, Last: last}))
}

// writeProgress writes a checkpoint if there is progress, or if topic end offsets have changed and the last checkpoint is older than wait.
func (k *Keeper) writeProgress(ctx context.Context, wait time.Duration) error {
	if k.doubted.Load() != 0 {
		return nil
	}
	endsAreDue := time.Since(k.wrote) >= wait && k.addEnds(map[string][]byte{})
	due := endsAreDue || k.Changed != nil && k.Changed()
	p, err := k.cut(ctx, due)
	if err != nil || p == k.last && !due {
		return err
	}
	return k.write(ctx, p)
}

// cut returns the progress for the next checkpoint. due is true if a checkpoint must be written even without new progress. If one will be
// written, later events are held back for the next Kafka transaction.
func (k *Keeper) cut(ctx context.Context, due bool) (p replication.Progress, err error) {
	if k.Transaction == nil {
		return Merge(k.resumed, k.Progress()), nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, pauseTimeout, fmt.Errorf("%w for %s", ErrUnanswered, pauseTimeout))
	defer cancel()
	resume, err := k.Transaction.Pause(ctx)
	if err != nil {
		return p, err
	}
	defer resume()
	p = Merge(k.resumed, k.Transaction.Submitted())
	if due || p != k.last {
		k.Transaction.Cut()
	}
	return p, nil
}

// write stores progress p as a checkpoint. With exactly-once, this also commits the open Kafka transaction.
func (k *Keeper) write(ctx context.Context, p replication.Progress) error {
	if err := k.awaitEnds(ctx); err != nil {
		return err
	}
	if seen := k.observed.Load(); seen != nil && seen.SnapshotLSN <= p.Flushed {
		k.next.Snapshot = seen.Snapshot
		k.observed.Store(nil)
	}
	c := k.next
	if k.Membership != nil {
		c.Membership = k.Membership()
	}
	c.setProgress(p)
	now := time.Now()
	c.Time = now.UTC()
	values := map[string][]byte{}
	if k.Beside != nil {
		for key, value := range k.Beside(&c) {
			if !bytes.Equal(value, k.Store.Values()[key]) {
				values[key] = value
			}
		}
	}
	value, err := json.Marshal(&c)
	if err != nil {
		return fmt.Errorf("encode the checkpoint: %w", err)
	}
	k.tried = value
	values[k.Key] = value
	if minute(c.Time) != minute(k.next.Time) {
		k.index(values, &c)
	}
	k.addEnds(values)
	if err := k.Store.Write(ctx, values); err != nil {
		return err
	}
	k.last = p
	k.next.Time = c.Time
	k.wrote = now
	if k.Transaction != nil {
		resume, err := k.Transaction.Pause(ctx)
		if err != nil {
			return err
		}
		k.Transaction.Committed()
		resume()
	}
	k.durable.Store(uint64(p.Flushed))
	if k.Written != nil {
		k.Written(&c)
	}
	return nil
}

func (k *Keeper) awaitEnds(ctx context.Context) error {
	if k.AwaitEnds == nil {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, pauseTimeout, fmt.Errorf("%w for %s", ErrUnanswered, pauseTimeout))
	defer cancel()
	if err := k.AwaitEnds(ctx); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// addEnds adds to values the topic end offsets that differ from the stored ones, and reports whether it added any.
func (k *Keeper) addEnds(values map[string][]byte) (added bool) {
	if k.Ends == nil {
		return false
	}
	for topic, end := range k.Ends() {
		key := k.Key + EndKey + topic
		stored := k.Store.Values()[key]
		if bytes.Equal(end, stored) {
			continue
		}
		hasRoom := len(values) < endsAtOnce
		if hasRoom || (k.EndIsUrgent != nil && k.EndIsUrgent(topic, stored, end)) {
			values[key] = end
			added = true
		}
	}
	return added
}

// Reopen replaces the Store after a Write has failed with ErrUnanswered. It fails with ErrFenced if another instance has written a
// checkpoint meanwhile. Run must have returned.
func (k *Keeper) Reopen(s Store) error {
	if found := s.Values()[k.Key]; !bytes.Equal(found, k.Store.Values()[k.Key]) && !bytes.Equal(found, k.tried) {
		return fmt.Errorf("open checkpoint %q again: %w and written it", k.Key, ErrFenced)
	}
	k.Store = s
	return nil
}

// walStore is a Store whose writes may make WAL on the server of the slot.
// That WAL is progress, so each checkpoint would cause the next.
type walStore interface {
	// Awaited reports whether a command waits for a checkpoint.
	Awaited(context.Context) bool
}

// Progress without events is written to a walStore after idleTime, or once it amounts to idleBytes.
// Until then it is not confirmed either: a slot that is ahead of its checkpoint means a gap.
const (
	idleTime  = 30 * time.Second
	idleBytes = 16 << 20
)

// postpones reports whether the checkpoint that is due can wait.
func (k *Keeper) postpones(ctx context.Context, now time.Time) bool {
	store, makesWAL := k.Store.(walStore)
	isOverdue := now.Sub(k.wrote) >= idleTime
	if !makesWAL || isOverdue || !k.isIdle() {
		return false
	}

	// The last two questions cost more, so they are asked once in an Interval.
	// The tick after one Interval may be a little early.
	hasJustAsked := now.Sub(k.asked) < k.Interval-tick/2
	if hasJustAsked {
		return true
	}
	k.asked = now
	return k.hasStoredMembership() && !store.Awaited(ctx)
}

// isIdle reports whether the progress since the last checkpoint is only a little WAL without events.
func (k *Keeper) isIdle() bool {
	// A checkpoint that is written later would hide for how long events have waited.
	eventsWait := k.Waiting != nil && k.Waiting()
	if eventsWait {
		return false
	}
	p := Merge(k.resumed, k.Progress())
	hasNewEvents := p.Last != k.last.Last || p.Commit != k.last.Commit || p.Index != k.last.Index
	hasMuchWAL := p.Flushed >= k.last.Flushed+idleBytes
	return !hasNewEvents && !hasMuchWAL
}

// hasStoredMembership reports whether the stored checkpoint has the present state of the publication.
func (k *Keeper) hasStoredMembership() bool {
	stored, err := Parse(k.Store.Values()[k.Key])
	if err != nil {
		return false
	}
	return k.Membership == nil || maps.Equal(stored.Membership, k.Membership())
}

// index adds c's entry in the time-to-LSN index to values, along with tombstones for expired entries.
func (k *Keeper) index(values map[string][]byte, c *Checkpoint) {
	prefix, stored := k.Key+indexKey, k.Store.Values()
	value, _ := json.Marshal(c.Entry()) // every Entry can be encoded
	values[prefix+minute(c.Time)] = value
	var last time.Time // start of the last ten-minute period for which an entry was kept
	for _, key := range slices.Sorted(maps.Keys(stored)) {
		text, ok := strings.CutPrefix(key, prefix)
		if !ok {
			continue
		}
		at, err := time.Parse(indexFormat, text)
		age, coarse := c.Time.Sub(at), at.Truncate(indexCoarse)
		switch {
		case err != nil: // what cannot be read is never deleted
		case age > max(IndexKept, k.Kept), age > indexFine && coarse.Equal(last):
			if len(Index(map[string][]byte{key: stored[key]}, k.Key)) > 0 {
				values[key] = nil
			}
		case age > indexFine:
			last = coarse
		}
	}
}
