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

// newMember creates a member, and does not start it. isFirst is false after a reload.
func (d *Daemon) newMember(cfg *config.Config, db config.Database, isFirst bool) *member {
	m := &member{cfg: cfg, db: db, stop: func() {}, ended: make(chan struct{})}
	entries := d.o.Entries.WithWatch() // the bridge and the presence share it
	settings := d.shareOf(cfg, db, d.o.Bridge.Log)

	options := d.o.Bridge
	options.Settings = settings
	options.CountDeadLetters = options.Until == 0
	options.Compares = true
	options.Recovers = d.o.Recover
	options.OtherLeader = m.otherLeader
	if isFirst { // the command line allows these only once
		options.AcceptGap = d.o.Bridge.AcceptGap
		options.AdoptSlot = d.o.Bridge.AdoptSlot
	}

	m.bridge = bridge.New(entries, options)
	m.upkeep = newUpkeep(d.open(m), m.bridge.Status, d.entries, d.gauges)
	m.presence = d.newPresence(m, entries, settings)
	return m
}

// logOf returns the log for the work beside a member's bridge.
func (d *Daemon) logOf(m *member) zerolog.Logger {
	return d.o.Bridge.Log.With().Str("database", m.db.Name).Logger()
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
	return d.o.Entries.Open(d.shareOf(m.cfg, m.db, d.logOf(m)))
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
	m.began = time.Now()
	m.earlierSessions = m.bridge.Status().Sessions
	d.running.Go(func() { d.runMember(ctx, m) })
}

// runMember runs the bridge, and reports its end. After a failure it keeps guarding the slot,
// whose WAL grows while the other databases continue.
func (d *Daemon) runMember(ctx context.Context, m *member) {
	defer m.stop()
	m.err = d.runBridge(ctx, m)
	m.noteStop(ctx)
	isRefused := errors.Is(m.err, edit.ErrRefused) // the slots of such a file may be another deployment's
	needsGuard := m.err != nil && !isRefused

	close(m.ended)
	select {
	case d.ended <- struct{}{}:
	default: // the daemon has yet to read an earlier signal
	}
	if needsGuard {
		_ = m.bridge.Guard(ctx) // it never fails
	}
}

// runBridge runs the bridge. Unless it ends at an LSN, the upkeep and the proof of readiness run beside it.
func (d *Daemon) runBridge(ctx context.Context, m *member) error {
	if endsAtLSN := d.o.Bridge.Until != 0; endsAtLSN {
		return d.runAndRecover(ctx, m)
	}
	ignoreError := func(error) {}
	proveReady := func(ctx context.Context) error {
		m.ready.prove(ctx, m.presence.DB, d.readyChecks, m.bridge.Status, d.logOf(m))
		return nil
	}
	stopUpkeep := wait.Background(ctx, ignoreError, m.upkeep.run)
	defer stopUpkeep()
	stopProof := wait.Background(ctx, ignoreError, proveReady)
	defer stopProof()
	return d.runAndRecover(ctx, m)
}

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
