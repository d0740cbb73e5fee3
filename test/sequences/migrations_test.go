package sequences

import (
	"fmt"
	"strings"
)

// migrations are the verbs of docs/migrations.md. The option tenantHeader adds a column.
var migrations = []string{"rename-table", "rename-column", "retype-column", "drop-column", "partition", "replace-table", "forget-table"}

// migrate makes a change between two rows, while no bridge runs. So the first row is in the backlog.
func migrate(w *world, t *table, rows []row, change func()) {
	w.reconfigure(func() {
		w.transaction(func() { w.insert(t, rows[:1], false) })
		change()
		w.transaction(func() { w.insert(t, rows[1:], false) })
	})
}

func (t *table) schema() string { return strings.TrimSuffix(t.name, ".outbox") }

// renameTable renames the schema, so that a pattern still matches.
func renameTable(w *world, t *table, rows []row) {
	if t.partitionKey != "" && w.disturbed { // walferry may not know yet that the new table has taken the place of the old one
		return
	}
	migrate(w, t, rows, func() {
		w.exec("alter schema " + t.schema() + " rename to " + t.schema() + "x")
		t.name, t.known = t.schema()+"x.outbox", false
		t.names, w.forgotten = append(t.names, t.name), true
	})
}

// renameColumn needs a run with the former name: see the page.
func renameColumn(w *world, t *table, rows []row) {
	if !remembered(w) {
		return
	}
	migrate(w, t, rows, func() {
		for _, t := range w.tables {
			w.exec("alter table " + t.name + " rename " + w.payload + " to " + w.payload + "x")
		}
		w.payload += "x"
	})
}

// remembered reports whether a bridge has run with today's configuration.
func remembered(w *world) bool { return w.runChecked() != down && !w.paused }

// retypeColumn rewrites the table. After that, commands may refuse to publish to a compacted topic.
func retypeColumn(w *world, t *table, rows []row) {
	if w.options[compacted] {
		return
	}
	w.noteRewrite(t)
	migrate(w, t, rows, func() {
		w.exec("alter table " + t.name + " alter n type int; alter table " + t.name + " alter n type bigint")
	})
}

// noteRewrite tells the model of a rewrite. That of a partition makes its rows unknown: see docs/delivery.md.
func (w *world) noteRewrite(t *table) {
	w.model.Rewrite(t.names[0])
	w.model.Unrecorded = w.model.Unrecorded || w.options[partitions]
	w.shuffled = w.tally["rows attached"] > 0 && !w.polls()
}

// deleteDiscarded follows the page: after a rewrite and a rename or partitioning, the row of a discarded event looks like a new write.
func (w *world) deleteDiscarded() {
	if !w.model.Rewritten || !w.forgotten {
		return
	}
	for _, n := range w.discarded {
		w.exec("delete from "+w.table(w.model.Event(n).Table).name+" where n = $1", n)
		w.model.Delete(n)
	}
}

func dropColumn(w *world, t *table, rows []row) {
	migrate(w, t, rows, func() {
		w.options[tenantHeader], w.model.Reconfigured = false, true
		w.exec("alter table " + t.name + " drop if exists tenant, drop if exists type")
	})
}

// replace puts a new table in the place of t, and returns the name of the old one.
func replace(w *world, t *table, partitioning string) (old string) {
	name := fmt.Sprint("before", len(w.done))
	old = t.schema() + "." + name
	w.transaction(func() {
		w.exec("alter table " + t.name + " rename to " + name + "; create table " + t.name + " (like " + old + " including all) " + partitioning)
		// The new table uses the sequences of the old one, which must not go with it.
		w.exec(`do $$ declare s regclass; begin for s in select objid from pg_depend join pg_sequence on seqrelid = objid
			where refobjid = '` + old + `'::regclass and deptype = 'a' loop execute format('alter sequence %s owned by none', s); end loop; end $$`)
		if partitioning != "" {
			w.exec("alter table " + t.name + " attach partition " + old + " default")
		}
		w.wal().include(t.name)
	})
	w.gap, w.disturbed = true, true
	return old
}

func partitionTable(w *world, t *table, rows []row) {
	if t.partitionKey == "" && !t.unique && t.known {
		migrate(w, t, rows, func() {
			w.wal().exclude(replace(w, t, "partition by range (id)"))
			t.partitionKey, w.forgotten = "id", true
		})
	}
}

// replaceTable drops the old table with its backlog. That is safe only if no command will need its rows.
func replaceTable(w *world, t *table, rows []row) {
	if w.runChecked() != caughtUp || w.disturbed || w.mayHalt() || w.options[compacted] || len(w.letters)+len(w.unsent)+len(w.discarded) > 0 {
		return
	}
	w.stop()
	migrate(w, t, rows, func() {
		for _, n := range query[[]int](w, "select array_agg(n) from "+t.name) {
			w.model.Delete(n)
		}
		w.exec("drop table " + replace(w, t, ""))
		t.partitionKey = ""
	})
	recoverGap(w)
	w.run()
}

// forgetTable takes a table with a backlog out of the configuration, which must stop the bridge, and puts it back.
func forgetTable(w *world, t *table, rows []row) {
	if len(w.tables) < 2 || w.options[pattern] || w.runChecked() != caughtUp || w.disturbed {
		return
	}
	w.stop()
	w.transaction(func() { w.insert(t, rows, false) })
	w.writeConfigWithout(t)
	r := w.command("run --until-lsn", w.lastEvent)
	w.await("the slot is free", w.source.free)
	w.expect(r, exitError)
	if !strings.Contains(r.output, t.name) {
		w.abort(stuck, "the bridge does not name table %s\n%s", t.name, r.output)
	}
	w.writeConfig()
	w.run()
}
