package compat

import (
	"path/filepath"
	"slices"
	"testing"
)

func TestExamplesOfAllReleasesAreValid(t *testing.T) {
	eachOf(t, releases, func(t *testing.T, old *version) {
		example := filepath.Join(must(old.dir())(t), "walferry.example.yaml")
		today.start(t, t.TempDir(), "config", "validate", "-c", example).exits(0)
	})
}

// A deployment with type_header continues with the line that the error names.
func TestTypeHeaderIsReplaced(t *testing.T) {
	eachOf(t, thatRun(first, tenth), testTypeHeader)
}

func testTypeHeader(t *testing.T, old *version) {
	w := newWorld(t)
	w.exec("alter table outbox rename type to kind")
	w.outbox = "type_header: of-row, columns: {type: kind}"
	w.publishMessages("type_header: of-message")
	w.ok(old, "init")
	publish := func(v *version, round string) {
		w.insert("a" + round)
		w.emit("b"+round, `"type": "Paid",`)
		w.emit("c"+round, "")
		w.catchUp(v).exits(0)
	}
	publish(old, "1")
	const ofRow, ofMessage = `headers: {"of-row": "kind"}`, `headers: {"of-message": "type"}`
	contains(t, w.start(today, "run").exits(78).Output(), ofRow, ofMessage)
	w.outbox = ofRow + ", columns: {type: kind}"
	w.publishMessages(ofMessage)
	publish(today, "2")
	var got []string
	for _, r := range w.records("events") {
		got = append(got, header(r, "of-row")+"/"+header(r, "of-message"))
	}
	if want := slices.Repeat([]string{"Placed/", "/Paid", "/"}, 2); !slices.Equal(got, want) {
		t.Errorf("got the headers %q, want %q", got, want)
	}
}

// A script for the first release gets the same results today, with the flags and commands that the upgrade guide names.
func TestFlagsForTheEarlierBehaviour(t *testing.T) {
	t.Parallel()
	for v, script := range map[*version]struct{ init, run, status, show, add []string }{
		first: {[]string{"init"}, []string{"run"}, []string{"status"}, []string{"poison", "show"}, []string{"poison", "dead-letter"}},
		today: {[]string{"init", "--no-backfill"}, []string{"run", "--exit-on-poison"}, []string{"status", "--ignore-halt"}, []string{"dlq", "show"}, []string{"dlq", "add"}},
	} {
		if !v.runs() {
			continue
		}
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
			w.ok(v, append(script.add, position.FindString(w.ok(v, script.show...)))...)
			w.catchUp(v).exits(0)
			w.delivered("a2")
			w.deadLetters(today, "b1!")
			w.dropSlot()
			w.start(v, script.status...).exits(1)
		})
	}
}
