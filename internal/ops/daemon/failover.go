package daemon

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/impl/source/wal/checks"
)

func newFailoverGauge(registry prometheus.Registerer) *prometheus.GaugeVec {
	return promauto.With(registry).NewGaugeVec(prometheus.GaugeOpts{
		Namespace: "walferry",
		Name:      "failover_unsafe",
		Help: "1 if a standby server in the DSN has no usable copy of the slot, or still has walferry's slots from its time as the primary. " +
			"The leader checks every 5 minutes, and every minute while it is 1.",
	}, []string{"database", "server"})
}

// unsafeEvery is the pause between two checks while a failover is unsafe, so that the alert ends soon after the fix.
const unsafeEvery = time.Minute

// failoverWatch shows in a gauge and in the log which standby servers cannot be promoted safely.
type failoverWatch struct {
	schedule
	gauge   *prometheus.GaugeVec
	db      database.DB
	risks   map[string]string // by server, at the previous check
	session int               // of the previous check
}

// dueIn reports whether a check is due. It is in each new session, which may follow a switchover.
func (w *failoverWatch) dueIn(session int) bool { return session != w.session || w.due() }

func (w *failoverWatch) check(ctx context.Context, session int) {
	if session != w.session {
		w.session = session
		w.pause = 0
	}
	w.run(func() error {
		risks, err := checks.FailoverRisks(ctx, w.db)
		w.show(risks)
		return err
	})
}

// show sets the gauge. A server that was not checked has no value.
func (w *failoverWatch) show(risks map[string]string) {
	for server := range w.risks {
		if _, checked := risks[server]; !checked {
			w.gauge.DeleteLabelValues(w.db.Database.Name, server)
		}
	}
	w.every = recentEvery
	for server, risk := range risks {
		gauge := w.gauge.WithLabelValues(w.db.Database.Name, server)
		if risk == "" {
			gauge.Set(0)
			continue
		}
		gauge.Set(1)
		w.every = unsafeEvery
		if risk != w.risks[server] {
			w.db.Log.Warn().Str("server", server).Str("reason", "it "+risk).Str("hint", "`walferry doctor` says what to do").
				Msg("a failover to this standby server may lose the slot")
		}
	}
	w.risks = risks
}

// forget removes the values of an instance that no longer checks.
func (w *failoverWatch) forget() { w.show(nil) }
