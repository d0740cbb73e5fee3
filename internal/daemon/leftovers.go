package daemon

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/event"
)

func newLeftoverGauge(registry prometheus.Registerer) *prometheus.GaugeVec {
	return promauto.With(registry).NewGaugeVec(prometheus.GaugeOpts{
		Namespace: "walferry",
		Name:      "leftover_slot_bytes",
		Help:      "WAL kept by a slot of walferry's that is not in the configuration, is inactive, and has not moved since the previous check. The leader checks every 5 minutes.",
	}, []string{"database", "slot"})
}

// leftoverWatch shows the leftover slots of a database's server in a gauge and in the log.
type leftoverWatch struct {
	gauge     *prometheus.GaugeVec
	database  string
	confirmed map[string]event.LSN // of each slot, at the previous check
}

// check looks for the slots. If it fails, the gauge keeps its values.
func (w *leftoverWatch) check(ctx context.Context, db database.DB, entries []config.Database) error {
	ctx, cancel := context.WithTimeout(ctx, upkeepTimeout)
	defer cancel()
	return db.PG.With(ctx, func(conn *pgx.Conn) error {
		found, err := readers.Leftovers(ctx, conn, &db.Database, entries)
		if err != nil {
			return err
		}
		for _, l := range w.show(found) {
			db.Log.Info().Stringer("reason", l).Msg("found a leftover slot")
		}
		return nil
	})
}

// show sets the gauge, and returns the slots that the previous check has not found.
func (w *leftoverWatch) show(found []readers.Leftover) (added []readers.Leftover) {
	now := map[string]event.LSN{}
	for _, l := range found {
		slot := l.Slots[0]
		now[slot] = l.Confirmed
		before, known := w.confirmed[slot]
		if !known {
			added = append(added, l)
		}
		if !known || before == l.Confirmed {
			w.gauge.WithLabelValues(w.database, slot).Set(float64(l.Bytes))
		}
	}
	// A slot that has moved has an owner that runs from time to time. Without a value, the hour of the alert begins again.
	for slot, before := range w.confirmed {
		if confirmed, remains := now[slot]; !remains || confirmed != before {
			w.gauge.DeleteLabelValues(w.database, slot)
		}
	}
	w.confirmed = now
	return added
}

// forget removes the values of an instance that no longer checks.
func (w *leftoverWatch) forget() { w.show(nil) }
