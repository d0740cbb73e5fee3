package sequences

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// addRewrites adds steps that rewrite a table while walferry reads it.
func (p *plan) addRewrites() {
	d := dice{rand.New(rand.NewPCG(p.seed, 2))}
	for range d.IntN(3) {
		readers := []string{"recover", "backfill", "reconcile", "repair", "replay-table", "prune", "find"}
		at := p.place(d)
		if p.pollsAt(at) {
			readers = append(readers[2:], "poller", "poller", "poller", "switch-to-wal", "switch-to-wal")
		}
		p.insert(at, d.step(0, "rewrite-table/"+oneOf(d, readers...)))
	}
	if p.source == "poll-snapshot" { // few seeds have it, and only it moves past rows that it has not seen
		p.insert(2, d.step(0, "rewrite-table/poller"))
	}
}

// rewriteTable writes rows, and rewrites their table while reader needs them. To a snapshot from before a rewrite, the table looks empty.
func rewriteTable(w *world, t *table, s step, reader string) {
	if w.options[compacted] { // as for retypeColumn
		return
	}
	write := func() { w.db.transaction(func() { w.db.insert(t, s.rows, false) }) }
	during := func(command string, do func()) {
		w.rewriting = &rewriting{table: t, command: command, times: 1 + s.pick%5}
		do()
		w.rewriting = nil // do may have skipped the command
	}
	w.db.noteRewrite(t)
	w.config.unordered = true
	w.config.write()
	switch reader {
	case "poller":
		if w.db.polls() {
			rewriteWhilePolling(w, t, write, s.pick)
		}
	case "switch-to-wal":
		during("switch-to-wal", func() { switchToWAL(w, t, s.rows, s.pick%4 < 3) })
	case "recover", "backfill":
		if !w.db.polls() {
			loseSlot(w)
			write()
			remedy := either(reader == "recover", recoverGap, backfill)
			during(either(reader == "recover", "recover", "init --backfill"), func() { remedy(w) })
		}
	default:
		write()
		command := map[string]string{"repair": "reconcile", "replay-table": "replay"}[reader]
		during(either(command == "", reader, command), func() { do(w, step{verb: reader, pick: s.pick}) })
	}
}

// rewriteWhilePolling lets the rewrites meet a poller that runs, or one that starts.
func rewriteWhilePolling(w *world, t *table, write func(), pick int) {
	if pick%3 == 0 {
		w.bridge.stop()
	} else {
		w.bridge.run()
	}
	write()
	r := w.db.beginRewrites(&rewriting{table: t, times: 2 + pick%5})
	w.bridge.start()
	w.db.endRewrites(r, false)
	w.bridge.settle()
}

// A rewriting is a series of ALTER TABLE. Each commits when a reader waits for it, and the next follows at once. So one of them comes
// between any snapshot that a reader takes and its next query.
type rewriting struct {
	table   *table
	command string // how the name of the reader begins; "" for the bridge
	times   int    // how often the reader is made to wait

	stop  context.CancelFunc
	ended chan error
	waits int
}

// readerDelay is how long a rewrite stays open without a reader that waits for it. Then the series ends.
const readerDelay = 10 * time.Second

// beginRewrites returns when the first rewrite holds its lock.
func (db *database) beginRewrites(r *rewriting) *rewriting {
	conn, err := pgx.Connect(db.ctx, db.dsn)
	db.story.check(err)
	alter := "begin; alter table " + r.table.name + " alter n type bigint using n + 0"
	// The bridge is no part of a command, but the command may wait for it.
	others := query[[]int32](db, "select coalesce(array_agg(pid), '{}') from pg_stat_activity where $1", r.command != "")
	_, err = conn.Exec(db.ctx, alter)
	stopped, stop := context.WithCancel(db.ctx)
	r.stop, r.ended = stop, make(chan error, 1)
	go func() {
		defer conn.Close(db.ctx)
		for more, left := true, 30; more && err == nil; left-- {
			var waiting, byReader bool
			for deadline := time.Now().Add(readerDelay); !waiting && err == nil && stopped.Err() == nil && time.Now().Before(deadline); {
				<-time.After(10 * time.Millisecond)
				err = conn.QueryRow(db.ctx, `select count(*) > 0, bool_or(pid <> all($1)) is true from pg_locks
					where not granted and pg_backend_pid() = any(pg_blocking_pids(pid))`, others).Scan(&waiting, &byReader)
			}
			r.waits += either(byReader, 1, 0)
			more = waiting && r.waits < r.times && left > 0
			if err == nil {
				_, err = conn.Exec(db.ctx, "commit;"+either(more, alter, ""))
			}
		}
		r.ended <- err
	}()
	return r
}

// endRewrites waits for the end of the series, or cuts it short.
func (db *database) endRewrites(r *rewriting, now bool) {
	defer r.stop()
	if now {
		r.stop()
	}
	const deadlock = "40P01" // Postgres may resolve it at the expense of either side
	err := <-r.ended
	if e, ok := errors.AsType[*pgconn.PgError](err); !ok || e.Code != deadlock {
		db.story.check(err)
	}
	db.story.tell("(waited for %d rewrites)", r.waits)
	db.story.tally["waits for a rewrite by "+either(r.command == "", "the poller", r.command)] += r.waits
}

// commandDuringRewrites runs a command that may fail because of the rewrites. It must then work when it is run again.
func (w *world) commandDuringRewrites(name string, args ...string) result {
	r := w.db.beginRewrites(w.rewriting)
	w.rewriting = nil
	first := w.cli.recorded(name, args...)
	w.db.endRewrites(r, true)
	if first.exit != exitError {
		return first
	}
	again := w.command(name, args...)
	again.output = first.output + again.output
	return again
}
