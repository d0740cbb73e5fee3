package daemon

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/wiring"
)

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

func (m *member) otherLeader(ctx context.Context) string {
	return instance.OtherLeader(ctx, m.presence.DB, m.presence.Process.ID)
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

func (m *member) sharesRecord(other *member) bool {
	a, b := m.presence.DB, other.presence.DB
	return a.Store != nil && b.Store != nil && a.Store.Place() == b.Store.Place() && a.CheckpointKey() == b.CheckpointKey()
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
