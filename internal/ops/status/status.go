// Package status collects what `walferry status` shows: the slots, and the bridges of a running walferry.
package status

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/admin"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/halt"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// Report is what `walferry status` prints for a database.
type Report struct {
	Database string         `json:"database"`
	Slot     *Slot          `json:"slot,omitempty"`
	Polling  *Polling       `json:"polling,omitempty"` // instead of Slot, with source: poll
	Bridge   *bridge.Status `json:"bridge,omitempty"`  // as reported by the admin server of a running walferry
	Pause    *bridge.Pause  `json:"pause,omitempty"`
	// Undelivered is nil if the dead letters cannot be counted.
	Undelivered *bridge.Undelivered `json:"undelivered,omitempty"`
	Errors      []string            `json:"errors,omitempty"`
	Guard
}

// Slot is the state of the slot in Postgres.
type Slot struct {
	Name               string `json:"name"`
	Active             bool   `json:"active"`
	Holder             string `json:"holder,omitempty"` // the client that is streaming from the slot
	WALStatus          string `json:"wal_status"`
	InvalidationReason string `json:"invalidation_reason,omitempty"`
	RestartLSN         string `json:"restart_lsn"`
	ConfirmedFlushLSN  string `json:"confirmed_flush_lsn"`
	RestartLagBytes    int64  `json:"restart_lag_bytes"`
	ConfirmedLagBytes  int64  `json:"confirmed_lag_bytes"`
	SafeWALSizeBytes   int64  `json:"safe_wal_size_bytes"` // -1: no limit
}

// SlotUnusable reports whether the slot is lost or cannot be read. With polling, that is the progress.
func (r Report) SlotUnusable() bool {
	if r.Polling != nil {
		return false
	}
	return r.Slot == nil || r.Slot.WALStatus == "lost" || r.Slot.InvalidationReason != ""
}

// Collect returns a report for each database. bad counts those that have halted, or whose slot is lost or cannot be read.
func Collect(ctx context.Context, cfg *config.Config, log zerolog.Logger) (reports []Report, bad int) {
	running, runningErr := Running(cfg.Admin.Listen)
	for _, db := range cfg.Databases {
		o := wiring.Open(wiring.New(cfg, db, log))
		r := Report{Database: db.Name}
		for i := range running {
			if running[i].Database == db.Name {
				r.Bridge = &running[i]
			}
		}
		r.Pause = pauseOf(ctx, o, r.Bridge)
		held, err := r.readSource(ctx, o)
		if err != nil {
			r.Errors = append(r.Errors, err.Error())
		}
		r.judgeLoss(ctx, o, err)
		if runningErr != nil {
			r.Errors = append(r.Errors, "no running walferry answers: "+runningErr.Error())
		}
		halted := r.Bridge != nil && r.Bridge.State.Halted()
		if err == nil && r.Bridge == nil && !held {
			if problem := haltedBefore(ctx, o); problem != "" {
				halted = true
				r.Errors = append(r.Errors, problem)
			}
		}
		if halted || r.SlotUnusable() {
			bad++
		}
		reports = append(reports, r)
	}
	judgeAll(ctx, cfg, reports)
	countLetters(ctx, cfg, reports)
	return reports, bad
}

// countLetters sets Undelivered in each report. If reading the dead letters takes too long, it takes the last count of the running bridge.
func countLetters(ctx context.Context, cfg *config.Config, reports []Report) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for i, db := range cfg.Databases {
		r := &reports[i]
		if c, err := delivery.Count(ctx, wiring.Open(wiring.New(cfg, db, zerolog.Nop())), nil); err == nil {
			r.Undelivered = &bridge.Undelivered{DeadLetters: c.Open, ParkedKeys: len(c.Keys)}
		} else if r.Bridge != nil {
			r.Undelivered = r.Bridge.Undelivered
		}
	}
}

// haltedBefore returns a message naming the unpublishable event that halted an earlier `walferry run`, as recorded in Kafka. If there is no such
// event, or Kafka is unreachable, it returns "".
func haltedBefore(ctx context.Context, o database.DB) string {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if p, err := halt.Read(ctx, o); err == nil && p.Note != nil {
		return fmt.Sprintf("halted before event %s: `walferry dlq show`", p.Note.Position)
	}
	return ""
}

// pauseOf returns the pause that the running bridge knows of, or else the stored one, if the store answers soon.
func pauseOf(ctx context.Context, o database.DB, running *bridge.Status) *bridge.Pause {
	if running != nil {
		return running.Pause
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	p, _ := o.ReadPause(ctx) // the dead letters are then shown as unknown
	return p
}

// Running asks the walferry that answers at listen for the status of its bridges.
func Running(listen string) (statuses []bridge.Status, err error) {
	url, err := admin.URL(listen, "/status")
	if err != nil {
		return nil, err
	}
	body, err := admin.Get(url)
	if err == nil {
		err = json.Unmarshal(body, &statuses)
	}
	return statuses, err
}

// readSource sets Slot or Polling, and reports whether an instance holds the source.
func (r *Report) readSource(ctx context.Context, o database.DB) (held bool, err error) {
	if o.Database.Polls() {
		err = r.judgePolling(ctx, o)
		return err == nil && r.Polling.Holder != "", err
	}
	r.Slot, err = readSlot(ctx, o)
	return err == nil && r.Slot.Active, err
}

func readSlot(ctx context.Context, o database.DB) (report *Slot, err error) {
	err = o.WithSQL(ctx, func(conn *pgx.Conn) error {
		s, err := replication.ReadSlot(ctx, conn, o.Database.Slot)
		if err != nil {
			return err
		}
		report = &Slot{
			Name: s.Name, Active: s.Active, WALStatus: s.WALStatus, InvalidationReason: s.InvalidationReason,
			RestartLSN: s.RestartLSN.String(), ConfirmedFlushLSN: s.ConfirmedFlush.String(),
			RestartLagBytes: s.RestartLag(), ConfirmedLagBytes: s.ConfirmedLag(), SafeWALSizeBytes: s.SafeWALSize,
		}
		if s.Active {
			report.Holder = s.Holder
		}
		return nil
	})
	return report, err
}
