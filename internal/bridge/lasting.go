package bridge

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// No list can say which errors of a server pass, because each provider has its own.
// So a bridge stops or halts for such an error only when it has lasted for several sessions.
const (
	sessionsUntilLasting = 3
	betweenSessions      = 5 * time.Second
)

// provisional is the classification of an error that has not lasted yet.
// The advice of its rule is left out, because some of that gives up events.
var provisional = classification{
	class: Retry,
	hint:  fmt.Sprintf("the error may pass: walferry gives up only after %d sessions have failed without progress", sessionsUntilLasting),
}

// failedSessions counts the sessions that a server's error has ended. Progress forgives them all.
// It is safe for concurrent use.
type failedSessions struct {
	asStandby atomic.Int32 // standing by forgives these too
	others    atomic.Int32
}

func (f *failedSessions) count() int32 { return f.asStandby.Load() + f.others.Load() }

func (f *failedSessions) reset() {
	f.asStandby.Store(0)
	f.others.Store(0)
}

// countProvisional counts a failed session. hasLed says that it has held the source.
func (b *Bridge) countProvisional(hasLed bool) {
	sawLeader := b.monitor.Record().Holder != ""
	if sawLeader && !hasLed {
		b.failed.asStandby.Add(1)
	} else {
		b.failed.others.Add(1)
	}
}

// reachesEachTable is how long another instance must poll until its progress counts for all tables.
// The stored progress does not tell which have advanced, but a broken one would have ended its session.
const reachesEachTable = 10 * time.Minute

// forgiveWhileIdle is guard.Watcher.Compared. It forgives the errors of a bridge that has stood by
// or paused from one look to the next.
//
// Two instances that fail in turn see each other hold the source, perhaps for long.
// So a leader's error needs the progress of the other instance.
func (b *Bridge) forgiveWhileIdle(earlierLook time.Time, progressed bool) {
	r := b.monitor.Record()
	standsBy := r.State == monitor.OnStandby && !b.out.Leads.Load() // the state lasts until its own session is open
	db := &b.options.Database
	mayLackATable := db.Polls() && len(db.Outbox) > 1 && time.Since(r.Since) < reachesEachTable
	switch {
	case r.Since.After(earlierLook):
	case standsBy && progressed && !mayLackATable:
		b.failed.reset()
	case standsBy, r.State == monitor.Paused:
		b.failed.asStandby.Store(0)
	}
}

// isProvisional reports whether another session follows, although the class of err says to stop or to halt.
// The answer is the same at the end of the failed session and after it.
func (b *Bridge) isProvisional(err error) bool {
	somebodyWaits := b.options.Until != 0
	hasLasted := b.failed.count()+1 >= sessionsUntilLasting
	if !b.hasWorked() || somebodyWaits || hasLasted {
		return false
	}
	if e, ok := errors.AsType[*halt.TransactionError](err); ok {
		return !b.isHaltedAt(e)
	}
	refusesAnEvent := b.out.NoteOf(err) != nil
	return b.classify(err).class == Fatal && !refusesAnEvent && !isOwnFinding(err)
}

// isOwnFinding reports whether walferry has concluded a fatal error from what it has read.
// An error that only explains a server's refusal is not such a finding.
func isOwnFinding(err error) bool {
	if match.Of[*pgconn.PgError](err) || wiring.IsBrokersAnswer(err) || errors.Is(err, source.ErrAnswered) {
		return false
	}
	explained := match.Of[*hint.Error](err) || match.Of[source.Classified](err)
	missing := match.Is(replication.ErrNoSlot)(err) || match.Of[*database.NoCheckpointError](err)
	malformed := match.Of[*decode.MalformedError](err) || match.Of[*replication.MalformedError](err)
	corrupt := match.Of[*checkpoint.CorruptError](err)
	return explained || missing || malformed || corrupt
}
