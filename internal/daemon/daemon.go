// Package daemon is the process of `walferry run`: a bridge for each database, and the admin server.
package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/admin"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/wiring"
)

// Options are the settings that do not come from the configuration file.
type Options struct {
	// Bridge is what all bridges share. Of its settings for a database, only Log and AcceptGap are used.
	Bridge          bridge.Options
	Recover         bool // recover a lost slot, and continue
	Version, Commit string
}

// Daemon supervises the bridges of a configuration.
type Daemon struct {
	cfg        *config.Config
	o          Options
	bridges    []*bridge.Bridge // in the order of cfg.Databases
	closeAdmin func()
}

// Open creates the bridges and starts the admin server, which answers until Close, also after ctx has ended.
func Open(ctx context.Context, cfg *config.Config, o Options) (d *Daemon, err error) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	o.Bridge.Metrics = bridge.NewMetrics(registry, o.Version, o.Commit)
	d = &Daemon{cfg: cfg, o: o}
	for _, db := range cfg.Databases {
		b := o.Bridge
		b.CountDeadLetters = b.Until == 0
		b.Options = wiring.New(cfg, db, o.Bridge.Log)
		b.AcceptGap, b.Databases = o.Bridge.AcceptGap, len(cfg.Databases)
		d.bridges = append(d.bridges, bridge.New(b))
	}
	d.closeAdmin, err = serveAdmin(ctx, cfg.Admin.Listen, o.Version, d.Statuses, registry, o.Bridge.Log)
	if o.Bridge.Until != 0 && errors.Is(err, syscall.EADDRINUSE) { // it may run beside a bridge with the same configuration
		o.Bridge.Log.Info().Str("admin", cfg.Admin.Listen).Msg("the address is in use, so this run has no admin server")
		d.closeAdmin, err = func() {}, nil
	}
	if err != nil {
		return nil, err
	}
	return d, nil
}

// Close stops the admin server.
func (d *Daemon) Close() { d.closeAdmin() }

// Statuses returns the status of each bridge.
func (d *Daemon) Statuses() (all []bridge.Status) {
	for _, b := range d.bridges {
		all = append(all, b.Status())
	}
	return all
}

// Run runs the bridges, and returns when all have ended. If one fails, the others continue, and the admin server still shows the failed one.
func (d *Daemon) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	errs := make([]error, len(d.bridges))
	for i, b := range d.bridges {
		wg.Go(func() { errs[i] = d.runBridge(ctx, b, d.cfg.Databases[i]) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (d *Daemon) runBridge(ctx context.Context, b *bridge.Bridge, db config.Database) error {
	if !d.o.Recover {
		return b.Run(ctx)
	}
	o := recovery.Options{Options: wiring.New(d.cfg, db, d.o.Bridge.Log.With().Str("database", db.Name).Logger())}
	o.Say = func(line string) { o.Log.Info().Msg(line) }
	return recovery.RunBridge(ctx, b, o)
}

// serveAdmin starts the admin server, if it is configured. The returned function stops it.
func serveAdmin(ctx context.Context, addr, version string, statuses func() []bridge.Status, metrics prometheus.Gatherer, log zerolog.Logger) (func(), error) {
	if addr == "" {
		return func() {}, nil
	}
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("admin.listen: %w (is another walferry running? choose another address, or \"\" for none)", err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	server := &http.Server{Handler: admin.Handler(ctx, statuses, metrics, version), ReadHeaderTimeout: 5 * time.Second}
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
