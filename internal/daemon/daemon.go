// Package daemon is the process of `walferry run`: a bridge for each database, and the admin server.
// It reloads the configuration (reload.go), decides when a standby is ready (ready.go), and schedules audits and the option keep (upkeep.go).
// It also notices a failover that leaves the old primary running (hosts.go).
package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/rs/zerolog"
	"golang.org/x/sync/semaphore"

	"github.com/walferry/walferry/internal/admin"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/health/tracing"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/wait"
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
