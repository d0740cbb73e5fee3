package compat

import (
	"path/filepath"
	"strings"
	"testing"
)

// A release has recorded no destination, and its slot has the name that `config new` once wrote.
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
