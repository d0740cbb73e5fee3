package compat

import (
	"path/filepath"
	"slices"
	"testing"
)

func TestFirstReleaseCommandsAndExample(t *testing.T) {
	t.Parallel()
	commands := first.commands(t)
	for _, missing := range first.usage(t, commands).missingIn(today.usage(t, commands)) {
		t.Errorf("broken since %s: %s", first.name, missing)
	}
	today.start(t, t.TempDir(), "config", "validate", "-c", filepath.Join(must(first.dir())(t), "walferry.example.yaml")).exits(0)
}

func TestTypeHeader(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec("alter table outbox rename type to kind")
	w.outbox = "type_header: of-row, columns: {type: kind}"
	w.publishMessages("type_header: of-message")
	w.ok(first, "init")
	for _, v := range []*version{first, today} {
		w.insert("a" + v.name)
		w.emit("b"+v.name, `"type": "Paid",`)
		w.emit("c"+v.name, "")
		w.catchUp(v).exits(0)
	}
	var got []string
	for _, r := range w.records("events") {
		got = append(got, header(r, "of-row")+"/"+header(r, "of-message"))
	}
	if want := slices.Repeat([]string{"Placed/", "/Paid", "/"}, 2); !slices.Equal(got, want) {
		t.Errorf("got the headers %q, want %q", got, want)
	}
	contains(t, w.start(today, "config", "validate").exits(0).output(), `headers: {"of-row": "kind"}`, `headers: {"of-message": "type"}`)
}

// A script for the first release gets the same results today, with the flags that docs/upgrade.md names.
func TestFlagsForTheEarlierBehaviour(t *testing.T) {
	t.Parallel()
	for v, script := range map[*version]struct{ init, run, status []string }{
		first: {[]string{"init"}, []string{"run"}, []string{"status"}},
		today: {[]string{"init", "--no-backfill"}, []string{"run", "--exit-on-poison"}, []string{"status", "--ignore-halt"}},
	} {
		t.Run(v.name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.insert("a1")
			w.start(today, "init").exits(64)
			w.ok(v, script.init...)
			w.insert("b1!", "a2")
			w.start(v, script.run...).exits(65)
			w.freeSlot()
			w.start(today, "status").exits(1)
			w.ok(v, script.status...)
			w.ok(v, "poison", "dead-letter", position.FindString(w.ok(v, "poison", "show")))
			w.catchUp(v).exits(0)
			w.delivered("a2")
			w.deadLetters(today, "b1!")
			w.dropSlot()
			w.start(v, script.status...).exits(1)
		})
	}
}
