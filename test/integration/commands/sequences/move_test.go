package sequences

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// addMoves gives most seeds that stream a move to another cluster, and some a second one. The variant says how the transaction IDs compare.
func (p *plan) addMoves() {
	d := dice{rand.New(rand.NewPCG(p.seed, 12))}
	for _, percent := range []int{65, 20} {
		at := max(p.place(d), 3)
		if d.chance(percent) && !p.pollsAt(at) {
			p.options[audited] = p.options[audited] || d.chance(50) // only the totals survive a move
			p.insert(at, d.step(0, "move/"+oneOf(d, "lower", "overlapping", "higher")))
			p.insert(at+1, d.step(0, oneOf(d, "audit", "audit", "prune", "find")))
		}
	}
}

// move continues on another cluster. The first rows of the step are written to the old one, and the others to the new one before it has a slot.
func move(w *world, t *table, s step, ids string) {
	if w.db.polls() {
		return
	}
	write := func(rows []row) { w.db.transaction(func() { w.db.insert(t, rows, false) }) }
	early := s.pick % (len(s.rows) + 1)

	// As after a rewrite, the transaction IDs will not order the rows.
	w.config.unordered = true
	w.model.BeginMove()
	if audits := s.pick%4 > 0; audits {
		audit(w)
	}

	if kills := s.pick%5 < 2; kills {
		w.bridge.run()
		write(s.rows[:early])
		<-time.After(time.Duration(s.pick) * time.Millisecond) // as in the step kill
		w.bridge.kill()
		w.story.tell("(killed)")
	} else {
		w.bridge.stop()
		write(s.rows[:early])
	}

	changeCluster(w, ids)
	write(s.rows[early:])
	if asksFirst := s.pick%3 == 0; asksFirst {
		triesBridge := s.pick%2 == 0 && !w.db.paused // a paused one does not look at the server
		refuseMove(w, either(triesBridge, "run --recover", "repair --yes"))
	}

	acceptMove(w)
	w.story.tally["moves"]++
	w.story.tally["moves with verified rows"] += either(w.model.IsVerified(), 1, 0)
	w.story.tally["moves to "+ids+" transaction IDs"]++
}

// changeCluster copies the database to a new server, and makes that the one of the world.
func changeCluster(w *world, ids string) {
	pg, err := servers.Postgres(w.ctx, w.options.postgresVersion(), servers.PostgresOptions{
		Settings: map[string]string{"shared_buffers": "16MB", "track_commit_timestamp": strconv.FormatBool(w.options[commitTimes])},
	})
	w.story.check(err)
	w.cleanups = append(w.cleanups, func() {
		w.bridge.kill()
		w.story.check(pg.Close())
	})

	admin, err := pgx.Connect(w.ctx, pg.DSN("postgres"))
	w.story.check(err)
	defer admin.Close(w.ctx)
	for _, sql := range []string{advanceCounters(w.db, ids), "create database " + w.name + " strategy file_copy"} {
		_, err = admin.Exec(w.ctx, sql)
		w.story.check(err)
	}
	w.story.check(servers.CopyDatabase(w.ctx, w.db.dsn, pg.DSN(w.name)))

	w.story.check(w.db.conn.Close(w.ctx))
	w.db.dsn = pg.DSN(w.name)
	w.db.conn, err = pgx.Connect(w.ctx, w.db.dsn)
	w.story.check(err)
	w.db.commits, w.db.lastEvent = nil, ""
	w.db.noteMove()
	w.config.write()
}

// advanceCounters returns the statement that prepares a new cluster for db. With overlapping IDs, it reuses those that walferry has streamed.
func advanceCounters(db *database, ids string) string {
	firstID, firstLSN := int64(0), "0/0"
	switch ids {
	case "overlapping":
		firstID = query[int64](db, "select xmin::text::bigint from pg_database where datname = current_database()")
	case "higher":
		firstID, firstLSN = query[int64](db, "select txid_current()"), query[string](db, "select pg_current_wal_lsn()::text")
	}

	// Each large object takes an OID, so the database gets another one than it has.
	usedOIDs := 1 + query[int64](db, "select oid::bigint % 7 from pg_database where datname = current_database()")
	return fmt.Sprintf(`do $$ begin
		perform lo_create(0) from generate_series(1, %d);
		while txid_current() < %d loop commit; end loop;
		while pg_current_wal_lsn() < '%s' loop perform lo_create(0), pg_switch_wal(); end loop;
	end $$`, usedOIDs, firstID, firstLSN)
}

// noteMove tells the model that the rows have lost their transaction IDs.
func (db *database) noteMove() {
	db.model.Rewritten = true
	db.shuffled = db.story.tally["rows attached"] > 0
}

// refuseMove checks that a command leaves the decision to a person.
func refuseMove(w *world, command string) {
	r := w.story.expect(w.command(command), exitUsage, exitGap)
	if !strings.Contains(r.output, "walferry init --backfill --accept-gap") {
		w.story.abort(stuck, "%s does not name the command for a move\n%s", command, r.output)
	}
}

// acceptMove runs the one command of a move. It must account for all rows, whatever has kept them from the bridge.
func acceptMove(w *world) {
	accept := func() result { return w.command("init --backfill", "--accept-gap") }
	r := w.story.expect(accept(), 0, either(w.bridge.mayHalt(), exitPoison, 0))
	if r.exit == exitPoison {
		w.observer.observe(model.Observation{Output: r.output, Moved: true})
		toggle(w, deadLetter, func(change func()) { change() })
		w.config.write()
		r = w.story.expect(accept(), 0)
	}

	w.gaps.close()
	w.model.Reveal(w.gaps.unnoticed)
	w.model.Reveal(w.gaps.unsent)
	w.gaps.unnoticed, w.gaps.unsent = nil, nil
	w.observer.observe(model.Observation{Output: r.output, CaughtUp: true, Repaired: true, Moved: true})
}
