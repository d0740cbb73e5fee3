package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

const (
	audited   = "audited"   // the contestant that is walferry with audit: true
	auditCost = "auditcost" // the name in --only of what measures `walferry audit`

	auditKey = "    audit: true\n"
)

func auditedCommand(ctx context.Context, h *harness, r run) (*exec.Cmd, error) {
	return h.runCommand(ctx, r, r.walConfig(auditKey), "--until-lsn", r.wal.until, "--adopt-slot")
}

// AuditCost is one `walferry audit` that verifies all rows, from its start to its exit.
type AuditCost struct {
	Rows    int64   `json:"rows"`
	Round   int     `json:"round"`
	Seconds float64 `json:"seconds"`
	PeakRSS int64   `json:"peak_rss_bytes"`
}

// auditSchema has rows of one week, with UUIDv7s and payloads of 245 bytes. Without an index, the bridge does not audit them meanwhile.
const auditSchema = `CREATE TABLE outbox AS SELECT
	(lpad(to_hex((extract(epoch FROM now()) * 1000)::bigint - 604800000 * (%d - n) / %[1]d), 12, '0') || '7' || lpad(to_hex(n), 19, '0'))::uuid AS id,
	'order' AS aggregatetype, (n %% 10000)::text AS aggregateid, ('"' || (100000000 + n) || repeat('x', 234) || '"')::json AS payload
	FROM (SELECT generate_series(1::bigint, %[1]d) AS n) numbers`

// measureAudits audits two tables of different sizes in turn. Each has its database and its bridge.
func (h *harness) measureAudits(ctx context.Context, o options) (err error) {
	pg, err := startPostgres(ctx, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pg.Close()) }()
	sizes := []int64{10_000_000, 1_000_000} // so that no slot has to read the WAL of the large table
	if o.quick {
		sizes = []int64{100_000, 10_000}
	}
	configs := map[int64]string{}
	for _, rows := range sizes {
		name := fmt.Sprint("audit_", rows)
		configs[rows] = filepath.Join(h.bed.dir, name+".yaml")
		h.say("writing %s rows for the audit", thousands(float64(rows)))
		config := walferryConfig(kafkaKeys(h.bed.kafka.Addr()), bridged{pg.DSN(name), name, name, auditKey})
		err = errors.Join(execute(ctx, pg.DSN("postgres"), "CREATE DATABASE "+name), execute(ctx, pg.DSN(name), fmt.Sprintf(auditSchema, rows)),
			os.WriteFile(configs[rows], []byte(config), 0o600), h.bed.initialize(ctx, configs[rows], "--no-backfill"))
		if err != nil {
			return err
		}
		bridge, startErr := startBridge(ctx, h.bed, walferry, configs[rows])
		if startErr != nil {
			return startErr
		}
		defer func() { err = errors.Join(err, bridge.stop()) }()
		// An audit does the same work for settled rows as for sent ones.
		if _, err := h.timeCommand(ctx, "count as delivered", "settle", "--assume-delivered", "--config", configs[rows]); err != nil {
			return err
		}
	}
	for round := 1; round <= cmp.Or(o.rounds, 5); round++ {
		for _, rows := range sizes {
			u, err := h.timeCommand(ctx, "("+thousands(float64(rows))+" rows)\n", "audit", "--config", configs[rows])
			if err != nil {
				return err
			}
			h.results.Audits = append(h.results.Audits, AuditCost{rows, round, u.elapsed.Seconds(), u.peakRSS})
			h.say("audit of %d rows, round %d: %.2f s, %d MB", rows, round, u.elapsed.Seconds(), u.peakRSS/1e6)
		}
	}
	return nil
}

// timeCommand measures a command of walferry, which must print want.
func (h *harness) timeCommand(ctx context.Context, want string, args ...string) (usage, error) {
	var output bytes.Buffer
	cmd := exec.CommandContext(ctx, h.bed.walferry, args...)
	cmd.Stdout, cmd.Stderr = &output, &output
	u, err := measure(ctx, cmd, nil)
	if err != nil || !strings.Contains(output.String(), want) {
		return u, errors.Join(fmt.Errorf("walferry %s does not say %q: %s", args[0], want, &output), err)
	}
	return u, nil
}

func auditTable(audits []AuditCost) table {
	t := table{title: "walferry audit: median (min–max)", rows: [][]string{{"rows", "rounds", "seconds", "µs/row", "peak RSS MB"}}}
	for _, first := range audits {
		if first.Round > 1 {
			break
		}
		var seconds, micros, megabytes []float64
		for _, a := range audits {
			if a.Rows == first.Rows {
				seconds, micros = append(seconds, a.Seconds), append(micros, a.Seconds*1e6/float64(a.Rows))
				megabytes = append(megabytes, float64(a.PeakRSS)/1e6)
			}
		}
		t.rows = append(t.rows, []string{
			thousands(float64(first.Rows)), strconv.Itoa(len(seconds)), medianAndRange(seconds), medianAndRange(micros), medianAndRange(megabytes),
		})
	}
	return t
}
