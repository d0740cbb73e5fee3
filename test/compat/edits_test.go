package compat

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// No leader has recorded a destination, and the slot has the name that `config new` once wrote.
func TestANewFileKeepsTheSlotOfARelease(t *testing.T) {
	eachReleaseFrom(t, third, func(t *testing.T, old *version) {
		w := newWorld(t)
		events := filepath.Join(w.dir, "events")
		w.sink = "file: " + events
		w.top = "state: {store: postgres}"
		w.ok(old, "init")
		w.insert("a1")

		fresh := launch(t, must(today.binary())(t), w.dir, "config", "new", "--dsn", w.dsn, "--sink", "file", "--url", events, "-c", "-").exits(0).Stdout()
		contains(t, fresh, "name: shop\n", "slot: walferry\n", "publication: walferry\n")

		renamed := w.write("renamed.yaml", strings.Replace(fresh, "slot: walferry", "slot: walferry_shop", 1))
		contains(t, launch(t, must(today.binary())(t), w.dir, "init", "--no-backfill", "-c", renamed).exits(1).Output(), "`slot: walferry`")
		w.catchUp(today).exits(0)
		contains(t, w.read("events"), "a1")
	})
}

// Logical messages have no rows, so the backlog of a topic that moves in one step would reach neither entry.
func TestATopicDoesNotMoveInTheEditOfAnUpgrade(t *testing.T) {
	eachReleaseFrom(t, fifth, func(t *testing.T, old *version) {
		w := newWorld(t)
		entry := func(name, ignored string) string {
			return fmt.Sprintf("- {name: %[1]s, slot: %[1]s, publication: p, dsn: %[2]q, outbox: [{table: outbox}], messages: {prefix: outbox}, "+
				"ignore: {topics: [%[3]s]}, sink: {file: %[4]q}, state: {store: postgres}}\n", name, w.dsn, ignored, filepath.Join(w.dir, name))
		}
		start := func(v *version, entries string, args ...string) *process {
			file := w.write("entries.yaml", "admin: {listen: ''}\ndatabases:\n"+entries)
			return launch(t, must(v.binary())(t), w.dir, append(args, "-c", file)...)
		}
		catchUp := func(v *version, entry string) {
			start(v, entry, "run", "--until-lsn", w.text("select pg_current_wal_flush_lsn()::text")).exits(0)
		}
		const topic = "outbox.event.order"
		start(old, entry("shop", "")+entry("billing", topic), "init").exits(0)
		w.emit("a1", "")
		catchUp(old, entry("billing", topic))

		for _, taker := range []string{"billing", "added"} {
			moved := entry("shop", topic) + entry(taker, "")
			contains(t, start(today, moved, "init").exits(1).Output(), "first change only "+taker)
			contains(t, start(today, moved, "run").exits(1).Output(), "first change only "+taker)
		}
		start(today, entry("shop", "")+entry("billing", topic), "init").exits(0)
		catchUp(today, entry("shop", ""))
		contains(t, w.read("shop"), "a1")
	})
}
