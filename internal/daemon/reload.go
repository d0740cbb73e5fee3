package daemon

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
)

// ErrNoReload is for Options.Load to wrap if the process can never reload. That is logged, and does not count as a failed reload.
var ErrNoReload = errors.New("the configuration cannot be reloaded")

// reloadMetrics say how reloads have ended.
type reloadMetrics struct {
	applied, failed prometheus.Counter
	lastOK          prometheus.Gauge
}

func newReloadMetrics(reg prometheus.Registerer) reloadMetrics {
	total := promauto.With(reg).NewCounterVec(prometheus.CounterOpts{
		Name: "walferry_config_reloads_total", Help: "Reloads of the configuration, by result: applied or failed.",
	}, []string{"result"})
	lastOK := promauto.With(reg).NewGauge(prometheus.GaugeOpts{
		Name: "walferry_config_last_reload_successful", Help: "0 if the last reload failed, so that the old configuration is still used.",
	})
	lastOK.Set(1)
	return reloadMetrics{total.WithLabelValues("applied"), total.WithLabelValues("failed"), lastOK}
}

// step is what a reload does for one database of the new configuration.
type step struct {
	db      config.Database
	old     *member  // nil if the database is new
	changes []string // keys
	restart string   // why the bridge starts again although nothing has changed for it
}

func (s step) keeps() bool { return s.old != nil && s.changes == nil && s.restart == "" }

// reload reads the configuration again, and applies it if every new or changed database passes its check.
func (d *Daemon) reload(ctx context.Context) {
	log := d.o.Bridge.Log
	cfg, err := d.o.Load()
	if errors.Is(err, ErrNoReload) {
		log.Warn().Msg(err.Error())
		d.noteReload(err)
		return
	}
	var steps []step
	if err == nil {
		steps = plan(d.members, cfg)
		err = d.checkAll(ctx, cfg, steps)
	}
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		log.Error().Err(err).Msg("the configuration is not reloaded, and nothing has changed")
		d.noteReload(err)
		return
	}
	for _, w := range cfg.Warnings() {
		log.Warn().Msg(w)
	}
	process := func(c *config.Config) config.Config { return config.Config{Admin: c.Admin, Log: c.Log} }
	if keys := config.Changed(process(d.first), process(cfg)); keys != nil {
		log.Warn().Strs("keys", keys).Msg("these keys cannot be reloaded: they keep their values until walferry is restarted")
	}
	d.stopAllBut(steps)
	if ctx.Err() != nil {
		return
	}
	started := d.apply(ctx, cfg, steps)
	log.Info().Int("databases", len(steps)).Int("started", len(started)).Msg("the configuration is reloaded")
	d.noteReload(nil, started...)
}

// maxShares is how many times the limits of the process its bridges may have together. A bridge that keeps its session also keeps the
// share that it got when there were fewer databases.
const maxShares = 2

// plan returns a step for each database of cfg.
func plan(members []*member, cfg *config.Config) []step {
	steps := make([]step, len(cfg.Databases))
	for i, db := range cfg.Databases {
		s := &steps[i]
		s.db = db
		if at := slices.IndexFunc(members, func(m *member) bool { return m.db.Name == db.Name }); at >= 0 {
			s.old = members[at]
			s.changes = s.old.changes(cfg, db)
			s.restart = s.old.restartReason(cfg, db)
		}
	}
	share := func(s step) float64 {
		if s.keeps() {
			return 1 / float64(len(s.old.cfg.Databases))
		}
		return 1 / float64(len(steps))
	}
	for {
		total, largest := 0.0, 0
		for i, s := range steps {
			total += share(s)
			if share(s) > share(steps[largest]) {
				largest = i
			}
		}
		if total <= maxShares {
			return steps
		}
		steps[largest].restart = "its share of the memory is needed for other databases"
	}
}

// stopAllBut stops, in order, each bridge that no step keeps. All must have ended before any starts: a new one may need the file or the slot of another.
func (d *Daemon) stopAllBut(steps []step) {
	leaving := slices.DeleteFunc(slices.Clone(d.members), func(m *member) bool {
		return slices.ContainsFunc(steps, func(s step) bool { return s.old == m && s.keeps() })
	})
	for _, m := range leaving {
		m.stop()
	}
	for _, m := range leaving {
		<-m.ended
	}
}

// apply replaces the members, and returns the databases whose bridges it has started.
func (d *Daemon) apply(ctx context.Context, cfg *config.Config, steps []step) (started []string) {
	log := d.o.Bridge.Log
	for _, m := range d.members {
		if !slices.ContainsFunc(steps, func(s step) bool { return s.old == m }) {
			d.o.Bridge.Metrics.Remove(m.db.Name)
			d.recoveries.remove(m.db.Name)
			log.Warn().Str("database", m.db.Name).Msg("the database has left the configuration: if it has a slot, Postgres keeps WAL for it until it is dropped")
		}
	}
	next := make([]*member, len(steps))
	for i, s := range steps {
		next[i] = s.old
		if s.keeps() {
			continue
		}
		m, line := d.newMember(cfg, s.db, false), log.Info().Str("database", s.db.Name)
		switch {
		case s.old == nil:
			line.Msg("the database is new")
		case s.changes == nil:
			line.Msg("the bridge starts again: " + s.restart)
		default:
			line.Strs("keys", s.changes).Msg("the bridge starts again with the new configuration")
			m.fallback = s.old
			if s.old.onTrial() {
				m.fallback = s.old.fallback
			}
		}
		checked := s.old == nil || s.changes != nil
		m.ready.proven.Store(checked || s.old.ready.proven.Load())
		if s.old != nil {
			m.bridge.Succeed(s.old.bridge)
			s.old.fallback = nil
		}
		d.start(ctx, m)
		next[i] = m
		started = append(started, s.db.Name)
	}
	d.setMembers(ctx, next)
	return started
}

// fallBack starts each bridge that a reload has kept from starting with its earlier configuration. It reports whether there was one.
func (d *Daemon) fallBack(ctx context.Context) (started bool) {
	next := slices.Clone(d.members)
	for i, m := range next {
		if ctx.Err() != nil || m.running() || m.err == nil || !m.onTrial() {
			continue
		}
		d.o.Bridge.Log.Error().Str("database", m.db.Name).Err(m.err).Msg("the bridge cannot start with the new configuration, and goes back to the earlier one")
		m.stop() // its guard
		next[i] = d.newMember(m.fallback.cfg, m.fallback.db, false)
		next[i].bridge.Succeed(m.bridge)
		d.start(ctx, next[i])
		d.noteReload(m.err)
		started = true
	}
	d.setMembers(ctx, next)
	return started
}

const (
	checkTimeout = 20 * time.Second // for one database
	checksAtOnce = 8
)

// checkAll checks each new or changed database, while the old bridges still run.
func (d *Daemon) checkAll(ctx context.Context, cfg *config.Config, steps []step) error {
	var wg sync.WaitGroup
	errs, room := make([]error, len(steps)), make(chan struct{}, checksAtOnce)
	for i, s := range steps {
		if s.old != nil && s.changes == nil {
			continue
		}
		room <- struct{}{}
		wg.Go(func() {
			defer func() { <-room }()
			o := d.o.Entries.Open(d.shareOf(cfg, s.db, d.o.Bridge.Log))
			err := d.checkPause(ctx, o, s, steps)
			if err == nil {
				err = checkEdit(ctx, o)
			}
			if err == nil {
				err = broker.Reach(ctx, o.Broker)
			}
			if err == nil {
				err = check(ctx, o)
			}
			errs[i] = bridge.Explain(s.db.Name, err)
			if e, ok := errors.AsType[*bridge.Error](errs[i]); ok && d.o.Recover && (e.Class == bridge.Lost || e.Class == bridge.Gap) {
				errs[i] = nil // the bridge recovers
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// checkPause fails if the step takes the place of a paused bridge, also under another name, and would not find a pause with db.
func (d *Daemon) checkPause(ctx context.Context, db database.DB, s step, steps []step) error {
	for _, m := range d.members {
		renamed := s.old == nil && m.db.Slot == s.db.Slot && !slices.ContainsFunc(steps, func(s step) bool { return s.old == m })
		if m != s.old && !renamed || m.bridge.Status().Pause == nil {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		p, err := db.ReadPause(ctx)
		cancel()
		if err != nil || p != nil {
			return err
		}
		return hint.Errorf("run `walferry resume --config FORMER_FILE`, and reload again",
			"database %s is paused, and the new configuration would end that, because it looks for the pause in another place", m.db.Name)
	}
	return nil
}

// checkEdit fails if the configuration of db is refused. Its bridge logs the other differences.
func checkEdit(ctx context.Context, db database.DB) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	differences, err := database.Compare(ctx, db)
	return cmp.Or(err, differences.Err(false))
}

// check fails if a bridge could not start with db, as far as that shows without taking the place of the one that runs.
func check(ctx context.Context, db database.DB) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if b := db.Broker; !b.Traits().OneWriter {
		out, err := b.Open(ctx, db.Publishing())
		if err != nil {
			return err
		}
		out.Close()
	}
	return db.PG.With(ctx, func(conn *pgx.Conn) error {
		resolved, err := db.Resolve(ctx, conn)
		if err != nil {
			return err
		}
		if err := resolved.CheckFit(ctx, conn); err != nil {
			return err
		}
		if _, _, err := db.Source().Verify(ctx, conn); !errors.Is(err, state.ErrNone) {
			return err
		}
		return nil
	})
}
