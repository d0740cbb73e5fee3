package daemon

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
)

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
			errs[i] = bridge.Explain(s.db.Name, check(ctx, wiring.New(cfg, s.db, d.o.Bridge.Log)))
			if e, ok := errors.AsType[*bridge.Error](errs[i]); ok && d.o.Recover && (e.Class == bridge.Lost || e.Class == bridge.Gap) {
				errs[i] = nil // the bridge recovers
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// check fails if a bridge could not start with o, as far as that shows without taking the place of the one that runs.
func check(ctx context.Context, o wiring.Options) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if b := wiring.Broker(o); !b.Traits().OneWriter {
		out, err := b.Open(ctx, wiring.Publishing(o))
		if err != nil {
			return err
		}
		out.Close()
	}
	return o.WithSQL(ctx, func(conn *pgx.Conn) error {
		if err := o.Resolve(ctx, conn); err != nil {
			return err
		}
		if _, _, err := wiring.Source(o).Verify(ctx, conn); !errors.Is(err, state.ErrNone) {
			return err
		}
		return nil
	})
}
