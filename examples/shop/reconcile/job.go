package reconcile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/order"
	"github.com/walferry/walferry/examples/shop/service"
)

// Setup adds the scheduled job, which repairs, and GET /consistency, which only reports.
func Setup(s *service.Service) {
	found := s.Metrics.NewGauge(prometheus.GaugeOpts{Name: "shop_inconsistencies", Help: "Problems that the last reconciliation found."})
	s.Jobs["reconcile"] = service.Job{Interval: s.LongestSaga() / 2, Run: func(ctx context.Context) error {
		report, err := Check(ctx, s.DSNs, s.LongestSaga())
		if err != nil {
			return err
		}
		found.Set(float64(len(report.Problems)))
		for _, p := range report.Problems {
			if p.Repair != "" {
				err = errors.Join(err, s.Transact(ctx, func(tx service.Tx) error { return repair(ctx, tx, p) }))
			}
		}
		return err
	}}
	s.Mux.HandleFunc("GET /consistency", func(w http.ResponseWriter, r *http.Request) {
		report, err := Check(r.Context(), s.DSNs, s.LongestSaga())
		if err != nil {
			slog.Warn("the consistency check failed", "error", err)
			http.Error(w, "a database cannot be read: see the log of the order service", http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		if len(report.Problems) > 0 {
			w.WriteHeader(http.StatusConflict)
		}
		_ = json.NewEncoder(w).Encode(report) // fails only if the client is gone
	})
}

// repair sends a command to the service that owns the data. If the problem remains, the command is repeated once an hour.
func repair(ctx context.Context, tx service.Tx, p Problem) error {
	cause := fmt.Sprintf("repair in hour %d", int(time.Since(p.order.Since).Hours()))
	command := message.Message{Type: p.Repair, Order: p.order.Order, Confirmed: p.order.State == order.Confirmed}
	sent, err := tx.SendOnce(service.WithTraceparent(ctx, p.order.Traceparent), cause, command)
	if sent {
		slog.Warn("reconciliation repairs an order: GET /consistency lists the problems", "command", p.Repair, "traceparent", p.order.Traceparent)
	}
	return err
}
