package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
)

// pollCost is the name in --only of what measures whether delivered rows make a poll dearer.
const pollCost = "pollcost"

// PollCost is what all statements of walferry cost Postgres in each interval of 100 ms, while that brings ten new rows.
type PollCost struct {
	Progress string  `json:"progress"`
	OldRows  int64   `json:"old_rows"`
	Round    int     `json:"round"`
	Buffers  float64 `json:"buffers"` // found in shared buffers or read, by execution
	Millis   float64 `json:"ms"`      // of planning and execution
}

// costSchema has the table of each way to keep progress, with so many delivered rows. For a snapshot, `walferry init` declares them delivered.
func costSchema(by string, rows int64) string {
	const columns = "aggregatetype text NOT NULL DEFAULT 'order', aggregateid text NOT NULL DEFAULT '1', payload json DEFAULT '{}'"
	if by == bySnapshot {
		return fmt.Sprintf(`CREATE TABLE outbox (id bigserial, %s, seq bigserial, xid xid8 NOT NULL DEFAULT pg_current_xact_id());
			INSERT INTO outbox (id, seq) SELECT n, n FROM generate_series(-%d, -1) n;
			ALTER TABLE outbox ADD UNIQUE (seq); CREATE INDEX ON outbox (xid)`, columns, rows)
	}
	return fmt.Sprintf(`CREATE TABLE outbox (id bigserial, %s, status text NOT NULL DEFAULT 'pending');
		INSERT INTO outbox (id, status) SELECT n, 'sent' FROM generate_series(-%d, -1) n;
		ALTER TABLE outbox ADD PRIMARY KEY (id); CREATE INDEX ON outbox (id) WHERE status = 'pending'`, columns, rows)
}

// costSite is a database with old rows, and a walferry that polls it.
type costSite struct {
	PollCost
	name string
	conn *pgx.Conn
	sent int64
}

// measurePollCosts measures each way at two sizes. Each has its database and its walferry, and they get new rows in turn.
func (h *harness) measurePollCosts(ctx context.Context, o options) (err error) {
	pg, err := startPostgres(ctx, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pg.Close()) }()
	settings := map[string]string{"shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.track_planning": "on"}
	if err := errors.Join(pg.SetConf(ctx, settings), pg.Restart(ctx)); err != nil {
		return err
	}
	sizes := []int64{100_000, 5_000_000}
	if o.quick {
		sizes = []int64{2_000, 100_000}
	}
	var sites []*costSite
	for _, by := range []string{bySnapshot, byStatus} {
		for _, rows := range sizes {
			s := &costSite{PollCost: PollCost{Progress: by, OldRows: rows}, name: fmt.Sprintf("cost_%s_%d", by, rows)}
			h.say("writing %s old rows for progress by %s", thousands(float64(rows)), by)
			if err := execute(ctx, pg.DSN("postgres"), "CREATE DATABASE "+s.name); err != nil {
				return err
			}
			if err := h.prepareCost(ctx, s, pg.DSN(s.name)); err != nil {
				return err
			}
			defer s.conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // the server is removed
			sites = append(sites, s)
		}
	}
	for round := 1; round <= cmp.Or(o.rounds, 3); round++ {
		for _, s := range sites {
			s.Round = round
			if err := h.measureCost(ctx, s); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			h.results.PollCosts = append(h.results.PollCosts, s.PollCost)
			h.say("%s, round %d: %.1f buffers and %.2f ms in each interval", s.name, round, s.Buffers, s.Millis)
		}
	}
	return nil
}

func (h *harness) costConfig(s *costSite) string { return filepath.Join(h.bed.dir, s.name+".yaml") }

func (h *harness) prepareCost(ctx context.Context, s *costSite, dsn string) (err error) {
	config := pollConfig(kafkaKeys(h.bed.kafka.Addr()), polled{s.name, dsn, "outbox", s.name, s.Progress})
	err = errors.Join(
		execute(ctx, dsn, "CREATE EXTENSION pg_stat_statements", costSchema(s.Progress, s.OldRows), "ANALYZE outbox", "CHECKPOINT"),
		os.WriteFile(h.costConfig(s), []byte(config), 0o600), kafkaOutlet{h.bed.kafka, h.client}.create(ctx, s.name))
	if err == nil {
		err = h.bed.initialize(ctx, h.costConfig(s), fmt.Sprint("--no-backfill=", s.Progress == bySnapshot))
	}
	if err == nil {
		s.conn, err = pgx.Connect(ctx, dsn)
	}
	if err == nil {
		_, err = s.conn.Exec(ctx, "SET pg_stat_statements.track = none") // so that only walferry's statements count
	}
	return err
}

// measureCost starts walferry, and measures from its first event on.
func (h *harness) measureCost(ctx context.Context, s *costSite) (err error) {
	bridge, err := startBridge(ctx, h.bed, walferry, h.costConfig(s))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bridge.stop()) }()
	if err := h.feed(ctx, s, 1); err != nil {
		return err
	}
	if _, err := s.conn.Exec(ctx, "SELECT pg_stat_statements_reset()"); err != nil {
		return err
	}
	began := time.Now()
	if err := h.feed(ctx, s, 20); err != nil {
		return err
	}
	return s.conn.QueryRow(ctx, `SELECT sum(shared_blks_hit + shared_blks_read) / $1::float8, sum(total_plan_time + total_exec_time) / $1::float8
		FROM pg_stat_statements`, float64(time.Since(began))/float64(relayInterval)).Scan(&s.Buffers, &s.Millis)
}

// feed writes ten rows in each of so many intervals, and waits until the topic has exactly the new rows.
func (h *harness) feed(ctx context.Context, s *costSite, intervals int) error {
	for range intervals {
		if _, err := s.conn.Exec(ctx, "INSERT INTO outbox (aggregateid) SELECT generate_series(1, 10)"); err != nil {
			return err
		}
		s.sent += 10
		if err := wait(ctx, relayInterval); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, latencyPatience)
	defer cancel()
	return poll(ctx, 10*time.Millisecond, func() (bool, error) {
		records, err := countRecords(ctx, h.client, s.name)
		if records > s.sent {
			err = fmt.Errorf("the topic has %d records, want %d", records, s.sent)
		}
		return records == s.sent, err
	})
}

func pollCostTable(costs []PollCost) table {
	t := table{title: "What polling costs Postgres in each interval of 100 ms with ten new rows: median (min–max)", rows: [][]string{{
		"progress", "old rows", "rounds", "buffers", "ms",
	}}}
	for _, first := range costs {
		if first.Round > 1 {
			break
		}
		var buffers, millis []float64
		for _, c := range costs {
			if c.Progress == first.Progress && c.OldRows == first.OldRows {
				buffers, millis = append(buffers, c.Buffers), append(millis, c.Millis)
			}
		}
		t.rows = append(t.rows, []string{
			first.Progress, thousands(float64(first.OldRows)), strconv.Itoa(len(buffers)), medianAndRange(buffers), medianAndRange(millis),
		})
	}
	return t
}
