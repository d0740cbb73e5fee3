package daemon

import (
	"context"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/time/rate"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/repair"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/wait"
)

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
	s.Local.Halt = &guard.Halt{
		Reason:      s.Local.Halt.Reason,
		Hint:        "wait, and delete no rows: this instance has --recover, and its log shows each attempt",
		OtherLeader: s.Local.Halt.OtherLeader,
	}
	s.Hint = guard.JudgeHalt(s.Local.Deployment, s.Local.Halt).Cure
}
