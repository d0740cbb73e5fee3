package catchup

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/replication"
)

// Tracker follows the backlog of a database from session to session, and decides when a leg begins.
type Tracker struct {
	Config
	end       atomic.Uint64 // of the WAL, as last seen
	notBefore atomic.Uint64 // where the next leg may begin
	wasted    atomic.Int64  // see Source.Wasted
	limited   atomic.Bool   // the server had a max_slot_wal_keep_size, as last seen
	leg       atomic.Pointer[Leg]
	server    replication.Server
	cut       *replication.Inflight // of the last session, if its leg has ended inside of a transaction

	mu     sync.Mutex
	status monitor.CatchUp
	at     event.LSN // how far the readers have come
	since  time.Time // when the catch-up began; zero if there is none
	first  int64     // what was left then
	wait   int64     // how far notBefore was from the end of the last leg, as a multiple of After
}

// start takes note of a new session.
func (t *Tracker) start(stream *replication.Stream) {
	if !t.server.Same(&stream.Server) { // its LSNs are others
		t.server = stream.Server
		t.notBefore.Store(0)
	}
	t.cut = nil
	t.See(stream.WALEnd, stream.Start)
}

// SeeSlot takes note of a poll of the slot. Any goroutine may call it.
func (t *Tracker) SeeSlot(slot *replication.Slot) {
	t.limited.Store(slot.KeepLimit >= 0)
	t.See(slot.ServerLSN, slot.Position())
}

// Awaited returns the pid of the process that a leg waits for, or "". t may be nil.
func (t *Tracker) Awaited() string {
	if t == nil {
		return ""
	}
	if l := t.leg.Load(); l != nil {
		if pid := l.Awaited(); pid != 0 {
			return strconv.FormatUint(uint64(pid), 10)
		}
	}
	return ""
}

// See takes note of the end of WAL, and of what is confirmed. Any goroutine may call it.
func (t *Tracker) See(end, confirmed event.LSN) {
	t.end.Store(uint64(end))
	if distance(confirmed, end) >= t.After {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.notBefore.Store(0) // the next backlog has its own causes
	t.wasted.Store(0)
	t.status.Refused, t.status.Hint, t.wait = "", "", 0
	if t.status.Readers == 0 && !t.since.IsZero() {
		t.Log.Info().Float64("seconds", time.Since(t.since).Round(100*time.Millisecond).Seconds()).Msg("caught up")
		t.since = time.Time{}
	}
}

func (t *Tracker) left(at event.LSN) int64 { return max(0, distance(at, event.LSN(t.end.Load()))) }

// due reports whether a leg should begin at an LSN.
func (t *Tracker) due(at event.LSN) bool {
	return t.left(at) >= t.After && uint64(at) >= t.notBefore.Load()
}

// moved notes that a leg has supplied all before an LSN.
func (t *Tracker) moved(l *Leg, at event.LSN) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.status.Readers == 0 {
		t.at, t.status.Readers, t.status.Refused, t.status.Hint = l.From, int(l.readers.Load()), "", ""
	}
	t.status.Read += distance(t.at, at)
	t.at = at
	if t.since.IsZero() {
		t.since, t.first = time.Now(), t.left(at)
		t.Log.Info().Int("readers", t.status.Readers).Str("wal", humanize.IBytes(uint64(t.first))).Msg("catching up")
	}
}

// longestWait is the most that the stream reads between two attempts, as a multiple of Config.After.
const longestWait = 32

// ended notes that a leg has ended at an LSN, and decides where the next may begin. why is not nil if it has ended early.
func (t *Tracker) ended(at event.LSN, supplied bool, why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wait = min(max(1, 2*t.wait), longestWait) // an attempt in vain may cost Postgres a range of work
	if supplied && why == nil {
		t.wait = 0
	}
	next := at + event.LSN(t.wait*t.After)
	if e, ok := errors.AsType[*rangeError](why); ok {
		next = max(next, e.until)
	}
	t.notBefore.Store(uint64(next))
	if why == nil || why.Error() == t.status.Refused {
		return
	}
	t.status.Refused, t.status.Hint = why.Error(), ""
	level := zerolog.InfoLevel
	if errors.Is(why, errLate) { // the process may still keep WAL
		level = zerolog.WarnLevel
	}
	line := t.Log.WithLevel(level).Str("reason", why.Error()).Stringer("lsn", at)
	if e, ok := errors.AsType[*hint.Error](why); ok {
		t.status.Hint = e.Hint
		line.Str("hint", e.Hint)
	}
	line.Msg("the backlog is streamed")
}

// closed notes that the readers of a leg are gone.
func (t *Tracker) closed(spilled int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leg.Store(nil)
	t.status.Readers = 0
	t.status.Spilled += spilled
}

// Status returns the present state; leads says whether this instance holds the slot. t may be nil, and then so is the result.
func (t *Tracker) Status(leads bool) *monitor.CatchUp {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.status
	if !leads {
		s.Refused, s.Hint = "", ""
	}
	if s.Active = leads && !t.since.IsZero() && s.Refused == ""; s.Active {
		if s.Left = t.left(t.at); s.Left < t.first {
			s.Seconds = time.Since(t.since).Seconds() * float64(s.Left) / float64(t.first-s.Left)
		}
	}
	return &s
}

// Messages returns the MessageSource of a session, which must close it. Between transactions, stop interrupts Receive.
func (t *Tracker) Messages(ctx, stop context.Context, s Source, inflight *replication.Inflight) *MessageSource {
	messages := &MessageSource{tracker: t, source: s, inflight: inflight, ctx: ctx, stop: stop}
	if t.cut != nil && t.server.Same(&s.Stream.Server) {
		acknowledged := t.cut.Progress()
		messages.Published = replication.Progress{Commit: acknowledged.Commit, Index: acknowledged.Index}
	}
	t.start(s.Stream)
	return messages
}
