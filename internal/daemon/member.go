package daemon

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source/configchange"
)

// member is the bridge of one database, with the configuration that it was made from, and with the
// work that runs beside it. A reload replaces each member whose entry has changed.
type member struct {
	cfg *config.Config // its number of databases decides the bridge's share of memory
	db  config.Database

	bridge *bridge.Bridge
	upkeep *upkeep
	ready  readiness
	// recovers is true while a lost slot needs no person.
	recovers atomic.Bool

	// presence keeps the instance's record in the store, also after the bridge has ended.
	presence *instance.Presence
	withdraw func(cause error) // ends the presence; nil until that runs

	stop  context.CancelFunc // ends the bridge
	ended chan struct{}      // closed when err is set
	err   error

	// A member that a reload has made is on trial: if its bridge ends before it has had a session,
	// fallback takes its place again.
	fallback        *member
	began           time.Time
	earlierSessions int // those of the bridges that it succeeds
}

// trial is how long after a reload a bridge that cannot start goes back to its earlier configuration.
const trial = time.Minute

// status is that of the bridge, with what the work beside it knows.
func (m *member) status() monitor.Status {
	s := m.bridge.Status()
	s.Pruned = m.upkeep.pruned.Load()
	m.ready.correct(&s)
	if m.recovers.Load() {
		adviseWaiting(&s)
	}
	return s
}

func (m *member) running() bool {
	select {
	case <-m.ended:
		return false
	default:
		return true
	}
}

// onTrial reports whether the member has not had a session since a recent reload.
func (m *member) onTrial() bool {
	isFromRecentReload := m.fallback != nil && time.Since(m.began) < trial
	return isFromRecentReload && m.bridge.Status().Sessions == m.earlierSessions
}

// changes returns the keys that cfg and db change for the member's bridge:
// first those of its entry, and then those at the top of the file.
func (m *member) changes(cfg *config.Config, db config.Database) []string {
	before := config.Alone(m.cfg, m.db)
	now := config.Alone(cfg, db)
	keys := config.Changed(before.Databases[0], now.Databases[0])

	before.Databases = nil
	now.Databases = nil
	usesKafka := before.Sink.IsKafka() || now.Sink.IsKafka()
	for _, key := range config.Changed(before, now) {
		// Without Kafka, a key of kafka can only have changed because sink has it too.
		if name, isOfKafka := strings.CutPrefix(key, "kafka."); isOfKafka && !usesKafka {
			key = "sink." + name
		}
		keys = append(keys, key)
	}
	return keys
}

// restartReason says why the member must start again even if none of its keys has changed, or returns "".
func (m *member) restartReason(cfg *config.Config, db config.Database) string {
	if !m.running() {
		return "it had ended"
	}

	before := config.TenantTables(m.cfg.Databases, &m.db)
	now := config.TenantTables(cfg.Databases, &db)
	if !slices.Equal(before, now) {
		return "the databases that have a table of the same name have changed"
	}
	return ""
}

const (
	// noteTimeout limits all of noteStop, which delays the exit.
	noteTimeout = 10 * time.Second
	// releaseTimeout is how long Postgres may take to notice that a session has ended.
	releaseTimeout = 2 * time.Second
)

// noteStop stores why the member's bridge has ended, for `walferry status`. It stores only what that command cannot find out itself,
// because a check notices when the cause is gone, and a note does not.
func (m *member) noteStop(ctx context.Context) {
	db := m.presence.DB
	ended, failed := errors.AsType[*bridge.Error](m.err)
	if !failed || db.Store == nil || ctx.Err() != nil {
		return
	}
	if errors.Is(ended, configchange.ErrRefused) { // the store may be that of another deployment
		return
	}
	local := m.bridge.Status().Local
	if local.Halt != nil && local.Halt.Event != nil { // the event has its own note
		return
	}
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	// If the checks of a start pass, the stored values are also known to be those of this database.
	if damage, err := database.Inspect(ctx, db); damage != nil || err != nil {
		return
	}
	if !hasNoOtherHolder(ctx, db, local.Turn) {
		return
	}
	stop := halt.Stop{Time: time.Now().UTC(), Reason: finding.Line(ended.Err), Hint: ended.Hint, Config: m.presence.Config}
	if err := halt.WriteStop(ctx, db, stop); err != nil {
		m.presence.Log.Debug().Err(err).Msg("the reason for the stop cannot be stored")
	}
}

// hasNoOtherHolder reports whether the source is known to be free, or still held by the session that has had this turn.
func hasNoOtherHolder(ctx context.Context, db database.DB, turn string) bool {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	own := instance.Instance{Record: instance.Record{Turn: turn}}
	for ; ctx.Err() == nil; wait.For(ctx, releaseTimeout/10) {
		if hold := db.PeekHold(ctx); hold != nil && (hold.Holder == "" || own.Holds(*hold)) {
			return true
		}
	}
	return false
}

func (m *member) otherLeader(ctx context.Context) string {
	return instance.OtherLeader(ctx, m.presence.DB, m.presence.Process.ID)
}

func (m *member) sharesRecord(other *member) bool {
	a, b := m.presence.DB, other.presence.DB
	return a.Store != nil && b.Store != nil && a.Store.Place() == b.Store.Place() && a.CheckpointKey() == b.CheckpointKey()
}
