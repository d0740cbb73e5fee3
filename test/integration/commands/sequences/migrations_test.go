package sequences

import (
	"fmt"
	"strings"
)

// migrations are the verbs of docs/guides/migrations.md. The option tenantHeader adds a column.
var migrations = []string{"rename-table", "rename-column", "retype-column", "drop-column", "partition", "replace-table", "forget-table"}

// migrate makes a change between two rows, while no bridge runs. So the first row is in the backlog.
func migrate(w *world, t *table, rows []row, change func()) {
	w.reconfigure(func() {
		w.db.transaction(func() { w.db.insert(t, rows[:1], false) })
		change()
		w.db.transaction(func() { w.db.insert(t, rows[1:], false) })
	})
}

func (t *table) schema() string { return strings.TrimSuffix(t.name, ".outbox") }

// renameTable renames the schema, so that a pattern still matches.
func renameTable(w *world, t *table, rows []row) {
	if t.partitionKey != "" && w.gaps.disturbed { // walferry may not know yet that the new table has taken the place of the old one
		return
	}
	migrate(w, t, rows, func() {
		w.db.exec("alter schema " + t.schema() + " rename to " + t.schema() + "x")
		t.name, t.known = t.schema()+"x.outbox", false
		t.names, w.db.forgotten = append(t.names, t.name), true
	})
}

// renameColumn needs a run with the former name: see the page.
func renameColumn(w *world, t *table, rows []row) {
	if !remembered(w) {
		return
	}
	migrate(w, t, rows, func() {
		for _, t := range w.db.tables {
			w.db.exec("alter table " + t.name + " rename " + w.db.payload + " to " + w.db.payload + "x")
		}
		w.db.payload += "x"
	})
}

// remembered reports whether a bridge has run with today's configuration.
func remembered(w *world) bool { return w.bridge.runChecked() != down && !w.db.paused }

// retypeColumn rewrites the table. After that, commands may refuse to publish to a compacted topic.
func retypeColumn(w *world, t *table, rows []row) {
	if w.options[compacted] {
		return
	}
	w.db.noteRewrite(t)
	migrate(w, t, rows, func() {
		w.db.exec("alter table " + t.name + " alter n type int; alter table " + t.name + " alter n type bigint")
	})
}

// noteRewrite tells the model of a rewrite. That of a partition makes its rows unknown: see docs/reference/delivery.md.
func (db *database) noteRewrite(t *table) {
	db.model.Rewrite(t.names[0])
	db.model.Unrecorded = db.model.Unrecorded || db.options[partitions]
	db.shuffled = db.story.tally["rows attached"] > 0 && !db.polls()
}

// deleteDiscarded follows the page: after a rewrite and a rename or partitioning, the row of a discarded event looks like a new write.
func (db *database) deleteDiscarded() {
	if !db.model.Rewritten || !db.forgotten {
		return
	}
	for _, n := range db.discarded {
		db.exec("delete from "+db.table(db.model.Event(n).Table).name+" where n = $1", n)
		db.model.Delete(n)
	}
}

func dropColumn(w *world, t *table, rows []row) {
	migrate(w, t, rows, func() {
		w.options[tenantHeader], w.model.Reconfigured = false, true
		w.db.exec("alter table " + t.name + " drop if exists tenant, drop if exists type")
	})
}

// replace puts a new table in the place of t, and returns the name of the old one.
func replace(w *world, t *table, partitioning string) (old string) {
	name := fmt.Sprint("before", len(w.story.done))
	old = t.schema() + "." + name
	w.db.transaction(func() {
		w.db.exec("alter table " + t.name + " rename to " + name + "; create table " + t.name + " (like " + old + " including all) " + partitioning)
		// The new table uses the sequences of the old one, which must not go with it.
		w.db.exec(`do $$ declare s regclass; begin for s in select objid from pg_depend join pg_sequence on seqrelid = objid
			where refobjid = '` + old + `'::regclass and deptype = 'a' loop execute format('alter sequence %s owned by none', s); end loop; end $$`)
		if partitioning != "" {
			w.db.exec("alter table " + t.name + " attach partition " + old + " default")
		}
		w.db.wal().include(t.name)
	})
	w.gaps.open, w.gaps.disturbed = true, true
	return old
}

func partitionTable(w *world, t *table, rows []row) {
	if t.partitionKey == "" && !t.unique && t.known {
		migrate(w, t, rows, func() {
			w.db.wal().exclude(replace(w, t, "partition by range (id)"))
			t.partitionKey, w.db.forgotten = "id", true
		})
	}
}

// replaceTable drops the old table with its backlog. That is safe only if no command will need its rows.
func replaceTable(w *world, t *table, rows []row) {
	if w.bridge.runChecked() != caughtUp || w.gaps.disturbed || w.bridge.mayHalt() || w.options[compacted] ||
		len(w.observer.letters)+len(w.gaps.unsent)+len(w.db.discarded) > 0 {
		return
	}
	w.bridge.stop()
	migrate(w, t, rows, func() {
		for _, n := range query[[]int](w.db, "select array_agg(n) from "+t.name) {
			w.model.Delete(n)
		}
		w.db.exec("drop table " + replace(w, t, ""))
		t.partitionKey = ""
	})
	recoverGap(w)
	w.bridge.run()
}

// forgetTable takes a table with a backlog out of the configuration, which must stop the bridge, and puts it back.
func forgetTable(w *world, t *table, rows []row) {
	if len(w.db.tables) < 2 || w.options[pattern] || w.bridge.runChecked() != caughtUp || w.gaps.disturbed {
		return
	}
	w.bridge.stop()
	w.db.transaction(func() { w.db.insert(t, rows, false) })
	w.config.writeWithout(t)
	r := w.command("run --until-lsn", w.db.lastEvent)
	w.bridge.await("the slot is free", w.db.source.free)
	w.story.expect(r, exitError)
	if !strings.Contains(r.output, t.name) {
		w.story.abort(stuck, "the bridge does not name table %s\n%s", t.name, r.output)
	}
	w.config.write()
	w.bridge.run()
}
