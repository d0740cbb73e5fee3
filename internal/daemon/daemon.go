// Package daemon is the process of `walferry run`: a bridge for each database, and the admin server.
// It reloads the configuration (reload.go), decides when a standby is ready (ready.go), and schedules audits and the option keep (upkeep.go).
// It also notices a failover that leaves the old primary running (hosts.go).
package daemon

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/rs/zerolog"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/walferry/walferry/internal/admin"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/repair"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/health/tracing"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/wiring"
)

// Options are the settings that do not come from the configuration file.
type Options struct {
	Entries wiring.Process
	// Bridge is what all bridges share. Of its Settings, only Log, AcceptGap and AdoptSlot are used.
	Bridge          bridge.Options
	Recover         bool // recover a lost slot, and continue
	Version, Commit string
	Tracer          *tracing.Tracer // nil if traces are off
	// Each signal in Reload makes Run call Load, and apply the result. Reload may be nil.
	Reload <-chan os.Signal
	Load   func() (*config.Config, error)
}

// Daemon supervises the bridges of a configuration.
type Daemon struct {
	first       *config.Config // the configuration of the start
	o           Options
	reloads     reloadMetrics
	gauges      upkeepGauges
	recoveries  recoveryGauges
	hosts       hostWatch
	ended       chan struct{} // signals that a bridge has ended
	closeAdmin  func()
	running     sync.WaitGroup // the bridges, and the guards of those that have failed
	scrapes     scrapes
	readyChecks *semaphore.Weighted

	process    instance.Process
	asked      chan request
	obeyed     map[string]string // by database: the ID of the last request
	unanswered string            // the ID of a request whose reload has no final result yet

	mu        sync.Mutex // only Run changes members, so it reads them without
	members   []*member  // in the order of the configuration
	reloaded  instance.Reload
	restarted []string // the databases whose bridges the last reload has started
}

// Open creates the bridges and starts the admin server, which answers until Close, also after ctx has ended.
func Open(ctx context.Context, cfg *config.Config, o Options) (d *Daemon, err error) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	o.Bridge.Metrics = bridge.NewMetrics(registry, o.Version, o.Commit)
	d = &Daemon{first: cfg, o: o, reloads: newReloadMetrics(registry), ended: make(chan struct{}, 1)}
	d.process, d.asked, d.obeyed = instance.ThisProcess(o.Version, cfg.Admin.Listen), make(chan request), map[string]string{}
	d.readyChecks = semaphore.NewWeighted(checksAtOnce)
	d.gauges = newUpkeepGauges(registry)
	d.recoveries = newRecoveryGauges(registry)
	d.hosts = hostWatch{gauge: newPrimariesGauge(registry), members: d.currentMembers, log: o.Bridge.Log}
	for _, db := range cfg.Databases {
		d.members = append(d.members, d.newMember(cfg, db, true))
	}
	d.closeAdmin, err = d.serveAdmin(ctx, cfg.Admin.Listen, o.Version, d.Statuses, registry, o.Bridge.Log)
	if o.Bridge.Until != 0 && errors.Is(err, syscall.EADDRINUSE) { // it may run beside a bridge with the same configuration
		o.Bridge.Log.Info().Str("admin", cfg.Admin.Listen).Msg("the address is in use, so this run has no admin server")
		d.closeAdmin, err = func() {}, nil
	}
	if err != nil {
		return nil, err
	}
	return d, nil
}

// Close stops the admin server, and the guards of failed bridges. Run must not be in progress.
func (d *Daemon) Close() {
	d.closeAdmin()
	for _, m := range d.members {
		m.stop()
	}
	d.running.Wait()
}

// Statuses returns the status of each bridge.
func (d *Daemon) Statuses() (all []monitor.Status) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, m := range d.members {
		all = append(all, m.status())
	}
	return all
}

// currentMembers returns the members to another goroutine than that of Run.
func (d *Daemon) currentMembers() []*member {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.members
}

// setMembers replaces the members, and their records in the store.
func (d *Daemon) setMembers(ctx context.Context, members []*member) {
	d.withdrawAllBut(members)
	for _, m := range members {
		if m.withdraw == nil {
			d.announce(ctx, m)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.members = members
}

// Run runs the bridges, and returns when all have ended. If one fails, the others continue, and the admin server still shows the failed one.
func (d *Daemon) Run(ctx context.Context) error {
	for _, m := range d.members {
		d.start(ctx, m)
		d.announce(ctx, m)
	}
	defer d.withdrawAllBut(nil)
	defer wait.Background(ctx, func(error) {}, d.hosts.run)()
	for {
		select {
		case <-d.o.Reload:
			d.reload(ctx)
		case r := <-d.asked:
			d.obey(ctx, r)
		case <-d.answer(ctx):
		case <-d.ended:
			over := !slices.ContainsFunc(d.members, (*member).running)
			if !d.fallBack(ctx) && over {
				return d.result()
			}
		}
	}
}

// serveAdmin starts the admin server, if it is configured. The returned function stops it.
func (d *Daemon) serveAdmin(ctx context.Context, addr, version string, statuses func() []monitor.Status, metrics prometheus.Gatherer, log zerolog.Logger) (func(), error) {
	if addr == "" {
		return func() {}, nil
	}
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("admin.listen: %w (is another walferry running? choose another address, or \"\" for none)", err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	server := &http.Server{Handler: d.scrapes.noted(admin.Handler(ctx, statuses, d.Roster, metrics, version)), ReadHeaderTimeout: 5 * time.Second}
	go func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			log.Error().Err(err).Msg("the admin server ended")
		}
	}()
	return func() {
		cancel()
		_ = server.Close() // no graceful shutdown is needed, because admin requests are read-only
	}, nil
}

// request is a `walferry reload` that the store of a database has.
type request struct{ database, id string }

func (d *Daemon) newPresence(m *member, entries wiring.Process, settings database.Settings) *instance.Presence {
	settings.Use = pg.Loop
	settings.Log = zerolog.Nop() // the bridge logs the errors of the servers
	passed := ""
	return &instance.Presence{
		DB:        entries.Open(settings),
		Log:       d.logOf(m),
		Databases: len(m.cfg.Databases), Process: d.process, Config: config.Fingerprint(m.cfg, m.db), Status: m.status,
		Reloaded: func() instance.Reload {
			d.mu.Lock()
			defer d.mu.Unlock()
			r := d.reloaded
			r.Restarted = slices.Contains(d.restarted, m.db.Name)
			return r
		},
		Asked: func(id string) {
			if id == passed {
				return
			}
			select {
			case d.asked <- request{m.db.Name, id}:
				passed = id
			default: // a reload is in progress
			}
		},
	}
}

// Roster returns the instances of a database, as this one sees them.
func (d *Daemon) Roster(name string) instance.Roster {
	for _, m := range d.currentMembers() {
		if m.db.Name == name {
			return m.presence.Roster()
		}
	}
	return instance.Roster{}
}

// announce keeps the member's record in the store, also after its bridge has failed. A run with an end is no instance of the deployment.
func (d *Daemon) announce(ctx context.Context, m *member) {
	ctx, cancel := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	if d.o.Bridge.Until == 0 {
		running.Go(func() { m.presence.Run(ctx) })
	}
	m.withdraw = func(cause error) {
		cancel(cause)
		running.Wait()
	}
}

// withdrawAllBut ends the presence of each member that is not among next.
func (d *Daemon) withdrawAllBut(next []*member) {
	var all sync.WaitGroup
	for _, m := range d.members {
		switch {
		case slices.Contains(next, m):
		case slices.ContainsFunc(next, m.sharesRecord):
			all.Go(func() { m.withdraw(instance.ErrSucceeded) })
		default:
			all.Go(func() { m.withdraw(nil) })
		}
	}
	all.Wait()
}

// obey reloads once for a request, although the store of each database may have it.
func (d *Daemon) obey(ctx context.Context, r request) {
	known := slices.Contains(slices.Collect(maps.Values(d.obeyed)), r.id)
	d.obeyed[r.database] = r.id
	if !known {
		d.reload(ctx)
		d.unanswered = r.id
	}
}

// answer adds the last request to the result of its reload, unless a bridge may still go back to its earlier configuration.
// In that case it returns when to try again.
func (d *Daemon) answer(ctx context.Context) (again <-chan time.Time) {
	undecided := func(m *member) bool {
		now := m.bridge.Status().State
		return m.onTrial() && (now == monitor.Starting || now.Halted())
	}
	switch {
	case d.unanswered == "" || ctx.Err() != nil:
		return nil
	case slices.ContainsFunc(d.members, undecided):
		return time.After(100 * time.Millisecond)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reloaded.Request, d.unanswered = d.unanswered, ""
	return nil
}

// noteReload puts the result of a reload into the records and the metrics.
func (d *Daemon) noteReload(err error, restarted ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reloaded = instance.Reload{Time: time.Now().UTC(), Request: d.reloaded.Request, Impossible: errors.Is(err, ErrNoReload)}
	d.restarted = restarted
	if err == nil {
		d.reloads.lastOK.Set(1)
		d.reloads.applied.Inc()
		return
	}
	d.reloaded.Error = finding.Line(err)
	if !d.reloaded.Impossible {
		d.reloads.lastOK.Set(0)
		d.reloads.failed.Inc()
	}
}

// recoveryGauges are the metrics of --recover.
type recoveryGauges struct{ enabled, succeeded *prometheus.GaugeVec }

func newRecoveryGauges(registry prometheus.Registerer) recoveryGauges {
	gauge := func(name, help string) *prometheus.GaugeVec {
		return promauto.With(registry).NewGaugeVec(prometheus.GaugeOpts{Namespace: "walferry", Name: name, Help: help}, []string{"database"})
	}
	return recoveryGauges{
		enabled:   gauge("recovery_enabled", "1 if the instance recovers by itself from a lost slot, or a poller from a failover. 0 without --recover, and after it has given up."),
		succeeded: gauge("recovery_timestamp_seconds", "When the instance last recovered a lost slot or a gap, Unix time."),
	}
}

func (g recoveryGauges) remove(database string) {
	g.enabled.DeleteLabelValues(database)
	g.succeeded.DeleteLabelValues(database)
}

// runAndRecover runs the member's bridge, and recovers its slot if Options.Recover is set.
func (d *Daemon) runAndRecover(ctx context.Context, m *member) error {
	enabled := d.recoveries.enabled.WithLabelValues(m.db.Name)
	if !d.o.Recover {
		return m.bridge.Run(ctx)
	}
	o := recovery.Options{DB: d.open(m), Instance: d.process.ID}
	o.Recovered = func() { d.recoveries.succeeded.WithLabelValues(m.db.Name).SetToCurrentTime() }
	o.Say = func(line string) {
		if strings.HasPrefix(line, "warning: ") {
			o.DB.Log.Warn().Msg(line)
		} else {
			o.DB.Log.Info().Msg(line)
		}
	}
	progress := rate.Sometimes{Interval: 30 * time.Second}
	o.Progress = func(stage string, done, total int64) {
		progress.Do(func() { o.DB.Log.Info().Int64("done", done).Int64("total", total).Msg("recovering: " + stage) })
	}
	defer wait.Background(ctx, func(error) {}, func(ctx context.Context) error {
		warnIfUnreadable(ctx, m, o.DB)
		return nil
	})()
	enabled.Set(1)
	m.recovers.Store(true)
	defer m.recovers.Store(false)
	err := repair.RunBridge(ctx, m.bridge, o)
	if err != nil {
		enabled.Set(0)
	}
	return err
}

// warnIfUnreadable warns if a recovery could not read the topics of events.
// It asks once the bridge streams, so that it neither delays a start nor adds to the connections of a standby.
func warnIfUnreadable(ctx context.Context, m *member, db database.DB) {
	b, canTell := db.Broker.(broker.ReadAuthorizing)
	if !canTell || db.Database.Polls() {
		return
	}
	for m.bridge.Status().State != monitor.Streaming {
		wait.For(ctx, time.Second)
		if ctx.Err() != nil {
			return
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	topics, _ := b.Unreadable(ctx, db.UsedTopics()) // the bridge reports a broker that does not answer
	if len(topics) > 0 {
		db.Log.Warn().Str("topics", finding.Some(topics)).
			Str("hint", "grant the client READ on them; `walferry doctor` lists all that is missing").
			Msg("--recover cannot recover a lost slot, because it may not read the topics of events")
	}
}

// adviseWaiting replaces the advice to repair in the status of an instance that does so itself.
func adviseWaiting(s *monitor.Status) {
	if lost := s.State == monitor.SlotLost || s.State == monitor.InGap; !lost || s.Local.Halt == nil {
		return
	}
	s.Local.Halt = &flow.Halt{
		Reason:      s.Local.Halt.Reason,
		Hint:        "wait, and delete no rows: this instance has --recover, and its log shows each attempt",
		OtherLeader: s.Local.Halt.OtherLeader,
	}
	s.Hint = flow.JudgeHalt(s.Local.Deployment, s.Local.Halt).Cure
}

// result returns the errors of the members, which must have ended.
func (d *Daemon) result() error {
	var errs []error
	for _, m := range d.members {
		errs = append(errs, m.err)
	}
	return errors.Join(errs...)
}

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
	isRefused := errors.Is(m.err, configchange.ErrRefused) // the slots of such a file may be another deployment's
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

// ShowLoss waits until each Prometheus has seen a lost slot or a gap, if there is one, or until ctx ends.
func (d *Daemon) ShowLoss(ctx context.Context) {
	s, since := &d.scrapes, time.Now()
	lost := slices.ContainsFunc(d.Statuses(), func(s monitor.Status) bool { return s.State == monitor.SlotLost || s.State == monitor.InGap })
	if !lost || !s.expected(since) || ctx.Err() != nil {
		return
	}
	d.o.Bridge.Log.Info().Msg("walferry ends after the next scrape of its metrics, so that an alert can tell why")
	for waiting := true; waiting; {
		waiting = s.expected(since) // one more tick lets the answer leave
		select {
		case <-ctx.Done():
			return
		case <-time.After(250 * time.Millisecond):
		}
	}
}
