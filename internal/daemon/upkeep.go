package daemon

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/prune"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/wait"
)

// upkeep audits and prunes the outbox tables, and releases their rows to other readers, while its instance publishes.
// It works as the commands do, on connections of its own, so the bridge never waits for it. It has none between its runs.
type upkeep struct {
	db      database.DB
	status  func() monitor.Status
	entries func() []config.Database // of the process
	gauges  pruneGauges
	pruned  atomic.Pointer[monitor.Pruned]
	// These checks run among the other tasks, so that they add no connection to theirs.
	failover  failoverWatch
	leftovers leftoverWatch
	searching schedule
	// withdrawn says that other readers wait for a new release.
	withdrawn atomic.Bool

	audits             audits
	pruning, releasing schedule
	registered         bool   // as a reader of its tables
	lost               string // the last loss at the broker
}

// upkeepGauges are the metrics that the upkeep of all databases shares.
type upkeepGauges struct {
	prune               pruneGauges
	leftovers, failover *prometheus.GaugeVec
}

func newUpkeepGauges(registry prometheus.Registerer) upkeepGauges {
	return upkeepGauges{prune: newPruneGauges(registry), leftovers: newLeftoverGauge(registry), failover: newFailoverGauge(registry)}
}

// pruneGauges are the metrics of the option keep.
type pruneGauges struct{ failed, kept *prometheus.GaugeVec }

func newPruneGauges(registry prometheus.Registerer) pruneGauges {
	gauge := func(name, help string, labels ...string) *prometheus.GaugeVec {
		return promauto.With(registry).NewGaugeVec(prometheus.GaugeOpts{Namespace: "walferry", Name: name, Help: help}, labels)
	}
	return pruneGauges{
		failed: gauge("prune_failed", "1 if the latest attempt to delete the rows that are older than keep has failed.", "database"),
		kept:   gauge("prune_kept_rows", "Rows older than keep that the latest attempt to delete them has left.", "database", "reason"),
	}
}

const (
	firstPause  = 2 * time.Second
	recentEvery = 5 * time.Minute
	// keptEvery is the pause between two attempts to prune while old rows remain.
	keptEvery = 10 * time.Minute
	// upkeepTimeout limits each wait for the bridge or for Postgres.
	upkeepTimeout = 5 * time.Minute
)

func newUpkeep(db database.DB, status func() monitor.Status, entries func() []config.Database, gauges upkeepGauges) *upkeep {
	// The early runs of many databases together load Postgres no more than those of two.
	first := max(firstPause, time.Duration(db.Databases)*firstPause/2)
	u := &upkeep{
		status: status, entries: entries, gauges: gauges.prune,
		pruning:   schedule{first: first, every: min(db.Database.Keep, time.Hour), rest: 4},
		releasing: schedule{first: first, every: recentEvery, rest: 10},
		searching: schedule{first: first, every: recentEvery},
		leftovers: leftoverWatch{gauge: gauges.leftovers, database: db.Database.Name},
	}
	u.db = db.Reopen(func(s *database.Settings) { s.DialPostgres = u.dial })
	u.audits = newAudits(u.db, first)
	u.failover = failoverWatch{schedule: schedule{first: first}, gauge: gauges.failover, db: u.db}
	return u
}

// run works until ctx ends.
func (u *upkeep) run(ctx context.Context) error {
	audits, prunes := u.db.Database.Audit, u.db.Database.Keep > 0
	defer u.failover.forget()
	defer u.leftovers.forget()
	defer u.forgetPruned()
	defer wait.Background(ctx, func(error) {}, u.watchDoubts)()
	hasTables := len(u.db.Database.Outbox)+len(u.db.Database.Patterns) > 0
	for ; ctx.Err() == nil; wait.Tick(ctx, time.Second) {
		s := u.status()
		if s.Lost == "" && u.lost != "" { // it is repaired, so the rows that were kept can go
			u.lost = ""
			u.pruning.next = time.Time{}
		}
		if s.Lost != u.lost { // the totals are withdrawn
			u.lost = s.Lost
			u.audits.noteLoss()
		}
		auditIsFirst := audits && !u.pruning.next.Before(u.audits.whole.next)
		switch {
		case s.State == monitor.OnStandby:
			u.forgetPruned()
			u.failover.forget()
			u.leftovers.forget()
			u.searching.next = time.Time{}
		case s.State != monitor.Streaming:
			u.failover.forget()
		case u.withdrawn.Swap(false):
			u.releasing.pause = 0
			u.releasing.next = time.Time{}
		case u.failover.dueIn(s.Sessions):
			u.failover.check(ctx, s.Sessions)
		case u.searching.due():
			u.searching.run(func() error { return u.leftovers.check(ctx, u.db, u.entries()) })
		case hasTables && u.releasing.due():
			u.releasing.run(func() error { return u.release(ctx) })
		case prunes && u.pruning.due() && !auditIsFirst:
			u.pruning.runWithRests(func(rests *wait.Rests) error { return u.prune(ctx, rests) })
		case audits:
			u.audits.runDue(ctx)
		}
	}
	return nil
}

// doubt is what casts doubt on rows that were released to other readers.
type doubt struct {
	lost   string
	unsent int64
}

// watchDoubts withdraws the released rows as soon as the broker has lost events, or the audit has found unsent rows. It does not wait for
// the other tasks, which may take minutes.
func (u *upkeep) watchDoubts(ctx context.Context) error {
	var handled doubt
	for ; ctx.Err() == nil; wait.Tick(ctx, time.Second) {
		s := u.status()
		now := doubt{lost: s.Lost}
		if s.Audit != nil {
			now.unsent = s.Audit.UnsentRows
		}
		newLoss := now.lost != "" && now.lost != handled.lost
		isNew := newLoss || now.unsent > handled.unsent
		if isNew && s.State != monitor.OnStandby && u.withdraw(ctx) != nil {
			continue
		}
		if now != handled {
			u.withdrawn.Store(true)
		}
		handled = now
	}
	return nil
}

func (u *upkeep) withdraw(ctx context.Context) error {
	return u.db.PG.With(ctx, func(conn *pgx.Conn) error { return readers.Withdraw(ctx, conn, &u.db.Database) })
}

func (u *upkeep) release(ctx context.Context) error {
	log := u.db.Log
	say := func(line string) { log.Debug().Str("task", "release").Msg(line) }
	err := prune.Release(ctx, prune.Options{DB: u.db, Timeout: upkeepTimeout, Say: say}, !u.registered)
	u.registered = u.registered || err == nil || errors.Is(err, prune.ErrUnreleased)
	if errors.Is(err, prune.ErrUnreleased) && ctx.Err() == nil && !errors.Is(err, audit.ErrGaveWay) {
		withHint(log.Warn(), err).Msg("another walferry keeps rows that this one may have passed; that is repeated later")
	}
	return err
}

func (u *upkeep) prune(ctx context.Context, rests *wait.Rests) error {
	log := u.db.Log
	db := u.db
	db.Entries = u.entries()
	var kept monitor.Kept
	err := prune.Run(ctx, prune.Options{
		DB: db, Keep: u.db.Database.Keep, Background: true, Rests: rests, Timeout: upkeepTimeout,
		Say: func(line string) { log.Info().Str("task", "prune").Msg(line) },
		Pruned: func(table prune.Result) {
			for _, rows := range table.Reasons {
				kept.Add(rows)
			}
		},
	})
	if ctx.Err() != nil || errors.Is(err, audit.ErrGaveWay) {
		return err
	}
	result := &monitor.Pruned{Time: time.Now()}
	if kept.Rows > 0 {
		result.Kept = &kept
	}
	if err != nil {
		withHint(log.Warn(), err).Msg("old rows could not all be deleted; that is repeated later")
		result.Error = err.Error()
	}
	u.pruning.every = min(u.db.Database.Keep, time.Hour)
	if kept.Rows > 0 { // a person may release them at any time, and then expects the warning to end
		u.pruning.every = min(u.pruning.every, keptEvery)
	}
	u.pruned.Store(result)
	u.gauges.show(u.db.Database.Name, result)
	return err
}

func (g pruneGauges) show(database string, result *monitor.Pruned) {
	failed := 0.0
	if result.Failed() {
		failed = 1
	}
	g.failed.WithLabelValues(database).Set(failed)
	kept := map[string]int64{}
	for _, rows := range result.Remaining().Reasons {
		kept[rows.Reason] = rows.Rows
	}
	for decision := delivery.Done + 1; decision < delivery.PruneDecisions; decision++ {
		g.kept.WithLabelValues(database, decision.String()).Set(float64(kept[decision.String()]))
	}
	g.kept.WithLabelValues(database, prune.NotDeleted).Set(float64(kept[prune.NotDeleted]))
}

func (u *upkeep) forgetPruned() {
	if u.pruned.Swap(nil) != nil {
		u.gauges.failed.DeleteLabelValues(u.db.Database.Name)
		u.gauges.kept.DeletePartialMatch(prometheus.Labels{"database": u.db.Database.Name})
	}
}

// withHint adds an error to a line of the log, together with its advice.
func withHint(line *zerolog.Event, err error) *zerolog.Event {
	if explained, ok := errors.AsType[*bridge.Error](err); ok && explained.Hint != "" {
		line = line.Str("hint", explained.Hint)
	}
	return line.Err(err)
}

func (u *upkeep) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	sessions := u.status().Sessions
	conn, err := (&net.Dialer{Timeout: shortSilence}).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &limitedConn{Conn: conn, log: u.db.Log, suspect: func() bool { return u.status().Sessions != sessions }}, nil
}
