package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"time"
)

// The contestants with catch_up: auto.
const (
	catchUp     = "catch_up"
	catchUpOnce = "catch_up_once" // with delivery: exactly_once
	oneReader   = "one_reader"
)

// catchesUp is the line of a database that turns the catch-up on.
const catchesUp = "    catch_up: auto\n"

// catchingUp returns the experiments of the catch-up. A server logs a restart point every 15 s, and these backlogs are written faster than
// an application would. So each gets one after every 100,000 rows of the dense backlog, or 150,000 of the sparse one.
func catchingUp(events int64) []experiment {
	dense := func(parts int) []fill { return slices.Repeat(mix("rows", events/10), parts) }
	sparse := slices.Repeat([]fill{{"mixed", events * 15 / 1000, 10}}, 10)
	backlog := func(name string, fills []fill, restarts int, contestants ...string) spec {
		return spec{name: name, fills: fills, restarts: restarts, held: name == "pinned", onRequest: true, contestants: contestants}
	}
	return []experiment{{8, []spec{
		backlog("dense", dense(10), 2, catchUp, walferry, debezium),
		backlog("sparse", sparse, 1, catchUp, walferry, debezium),
		backlog("pinned", sparse, 1, catchUp, walferry),
		backlog("burst", dense(10), 0, catchUp, walferry), // with only the restart points that the server logs by itself
		backlog("dense10", dense(100), 2, catchUp),
	}}}
}

func catchers() map[string]contestant {
	command := func(keys, more string) func(context.Context, *harness, run) (*exec.Cmd, error) {
		return func(ctx context.Context, h *harness, r run) (*exec.Cmd, error) {
			return h.runCommand(ctx, r, r.walConfig(catchesUp, keys)+more, "--until-lsn", r.wal.until, "--adopt-slot")
		}
	}
	return map[string]contestant{
		catchUp:     {reads: true, publishes: true, command: command("", "")},
		catchUpOnce: {reads: true, publishes: true, transactional: true, command: command("", deliverOnce)},
		oneReader:   {reads: true, publishes: true, command: command("    catch_up_readers: 1\n", "")},
	}
}

// postgresUsage is what the ended sessions of a server have used so far.
type postgresUsage struct {
	cpu  float64 // seconds
	temp int64   // bytes of temporary files
}

// usage waits for the sessions of walferry to end.
func (w *wal) usage(ctx context.Context) (u postgresUsage, err error) {
	err = poll(ctx, 5*time.Millisecond, func() (gone bool, err error) {
		err = w.conn.QueryRow(ctx, `SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE application_name LIKE 'walferry%' OR backend_type = 'walsender'),
			(SELECT temp_bytes FROM pg_stat_database WHERE datname = current_database())`).Scan(&gone, &u.temp)
		return gone, err
	})
	if err != nil {
		return u, err
	}
	<-time.After(50 * time.Millisecond) // a process leaves pg_stat_activity a moment before it ends
	u.cpu, err = childrenCPU(w.pg.PID())
	return u, err
}

// postgresTable has what the drains beside a catch-up have cost Postgres.
func postgresTable(drains []Drain) table {
	t := table{title: "All sessions of Postgres: median (min–max)", rows: [][]string{{"contestant", "µs CPU/event", "temporary MB"}}}
	var seen []turn
	for _, first := range drains {
		beside := slices.ContainsFunc(drains, func(d Drain) bool { return d.turn() == turn{first.Backlog, catchUp} })
		if !beside || slices.Contains(seen, first.turn()) {
			continue
		}
		seen = append(seen, first.turn())
		var cpu, temp []float64
		for _, d := range drains {
			if d.turn() == first.turn() {
				cpu, temp = append(cpu, d.PostgresCPU*1e6/float64(d.Events)), append(temp, float64(d.TempBytes)/1e6)
			}
		}
		t.rows = append(t.rows, []string{first.turn().String(), medianAndRange(cpu), fmt.Sprintf("%.0f", seriesOf(temp).median)})
	}
	return t
}
