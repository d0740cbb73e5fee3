package daemon

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source/edit"
)

// member is the bridge of one database, with the configuration that it was made from.
type member struct {
	cfg    *config.Config // its number of databases decides the bridge's share of memory
	db     config.Database
	bridge *bridge.Bridge
	upkeep *upkeep
	ready  readiness
	// recovers is true while a lost slot needs no person.
	recovers atomic.Bool

	presence *instance.Presence
	withdraw func(cause error) // ends the presence; nil until that runs

	stop  context.CancelFunc
	ended chan struct{} // closed when err is set
	err   error

	// If a reload has made the member, and its bridge ends before it has had a session, fallback takes its place again.
	fallback *member
	began    time.Time
	sessions int // of earlier bridges
}

// trial is how long after a reload a bridge that cannot start goes back to its earlier configuration.
const trial = time.Minute

// newMember creates a bridge. What the command line allows only once, such as accepting a gap, does not apply after a reload.
func (d *Daemon) newMember(cfg *config.Config, db config.Database, first bool) *member {
	b := d.o.Bridge
	b.CountDeadLetters = b.Until == 0
	entries := d.o.Entries.WithWatch()
	settings := d.shareOf(cfg, db, d.o.Bridge.Log)
	m := &member{cfg: cfg, db: db, stop: func() {}, ended: make(chan struct{})}
	b.Settings = settings
	b.Compares = true
	b.Recovers = d.o.Recover
	b.OtherLeader = m.otherLeader
	b.AcceptGap = first && d.o.Bridge.AcceptGap
	b.AdoptSlot = first && d.o.Bridge.AdoptSlot
	m.bridge = bridge.New(entries, b)
	m.upkeep = newUpkeep(d.open(m), m.bridge.Status, d.entries, d.gauges)
	m.presence = d.newPresence(m, entries, settings)
	return m
}

// entries returns the databases that the process has now. A member that a reload has left alone has an older list.
func (d *Daemon) entries() (all []config.Database) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, m := range d.members {
		all = append(all, m.db)
	}
	return all
}

// open returns the member's database for the work of a command.
func (d *Daemon) open(m *member) database.DB {
	return d.o.Entries.Open(d.shareOf(m.cfg, m.db, d.o.Bridge.Log.With().Str("database", m.db.Name).Logger()))
}

// shareOf returns the settings of db, with its share of the memory of the process.
func (d *Daemon) shareOf(cfg *config.Config, db config.Database, log zerolog.Logger) database.Settings {
	settings := database.SettingsOf(cfg, db, log)
	settings.Use = pg.Task // a lasting process uses no connection again
	settings.Tracer = d.o.Tracer
	settings.Databases = len(cfg.Databases)
	return settings
}

// start runs the member's bridge until ctx ends, or the member is stopped.
func (d *Daemon) start(ctx context.Context, m *member) {
	ctx, m.stop = context.WithCancel(ctx)
	m.began, m.sessions = time.Now(), m.bridge.Status().Sessions
	d.running.Go(func() {
		defer m.stop()
		m.err = d.runBridge(ctx, m)
		m.noteStop(ctx)
		failed := m.err != nil && !errors.Is(m.err, edit.ErrRefused) // the slots of a refused file may be another deployment's
		close(m.ended)
		select {
		case d.ended <- struct{}{}:
		default:
		}
		if failed { // its WAL grows while the other databases continue
			_ = m.bridge.Guard(ctx) // it never fails
		}
	})
}

func (d *Daemon) runBridge(ctx context.Context, m *member) error {
	if d.o.Bridge.Until == 0 {
		defer wait.Background(ctx, func(error) {}, m.upkeep.run)()
		log := d.o.Bridge.Log.With().Str("database", m.db.Name).Logger()
		defer wait.Background(ctx, func(error) {}, func(ctx context.Context) error {
			m.ready.prove(ctx, m.presence.DB, d.readyChecks, m.bridge.Status, log)
			return nil
		})()
	}
	return d.runAndRecover(ctx, m)
}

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
	return m.fallback != nil && time.Since(m.began) < trial && m.bridge.Status().Sessions == m.sessions
}

// changes returns the keys that cfg and db change for the member's bridge.
func (m *member) changes(cfg *config.Config, db config.Database) []string {
	before := config.Alone(m.cfg, m.db)
	now := config.Alone(cfg, db)
	keys := config.Changed(before.Databases[0], now.Databases[0])
	before.Databases = nil
	now.Databases = nil
	for _, key := range config.Changed(before, now) {
		if rest, ok := strings.CutPrefix(key, "kafka."); ok && !now.Sink.IsKafka() && !before.Sink.IsKafka() { // it can only be a key that sink has too
			key = "sink." + rest
		}
		keys = append(keys, key)
	}
	return keys
}
