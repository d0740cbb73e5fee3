package daemon

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/wal/checks"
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

// unsafeFor is how long a server still counts as unsafe while it cannot be checked. An address for replicas may lead to the primary or
// nowhere at times, and each gap in the gauge would restart the alert's wait.
const unsafeFor = 5 * time.Minute

// standbyCheck is the latest result for a standby server.
type standbyCheck struct {
	risk string // "" if its promotion is safe
	time time.Time
}

// failoverWatch shows in a gauge and in the log which standby servers cannot be promoted safely.
type failoverWatch struct {
	schedule
	gauge   *prometheus.GaugeVec
	db      database.DB
	servers map[string]standbyCheck
	session int // of the previous check
}

// dueIn reports whether a check is due. It is in each new session, which may follow a switchover.
func (w *failoverWatch) dueIn(session int) bool { return session != w.session || w.due() }

func (w *failoverWatch) check(ctx context.Context, session int) {
	if session != w.session {
		w.session = session
		w.pause = 0
		w.forget() // a standby server may be the primary now
	}
	w.run(func() error {
		risks, err := checks.FailoverRisks(ctx, w.db)
		w.show(risks)
		return err
	})
}

// show sets the gauge. A server that was not checked has no value, unless it was unsafe recently.
func (w *failoverWatch) show(risks map[string]string) {
	if w.servers == nil {
		w.servers = map[string]standbyCheck{}
	}
	for server, risk := range risks {
		if risk != "" && risk != w.servers[server].risk {
			w.db.Log.Warn().Str("server", server).Str("reason", "it "+risk).Str("hint", "`walferry doctor` says what to do").
				Msg("a failover to this standby server may lose the slot")
		}
		w.servers[server] = standbyCheck{risk: risk, time: time.Now()}
	}
	w.every = recentEvery
	for server, latest := range w.servers {
		_, checked := risks[server]
		switch {
		case latest.risk != "" && time.Since(latest.time) < unsafeFor:
			w.gauge.WithLabelValues(w.db.Database.Name, server).Set(1)
			w.every = unsafeEvery
		case checked:
			w.gauge.WithLabelValues(w.db.Database.Name, server).Set(0)
		default:
			w.remove(server)
		}
	}
}

func (w *failoverWatch) remove(server string) {
	w.gauge.DeleteLabelValues(w.db.Database.Name, server)
	delete(w.servers, server)
}

// forget removes the values of all servers.
func (w *failoverWatch) forget() {
	for server := range w.servers {
		w.remove(server)
	}
}
