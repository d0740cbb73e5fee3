package daemon

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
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
