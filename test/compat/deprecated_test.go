package compat

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestExamplesOfAllReleasesAreValid(t *testing.T) {
	eachOf(t, releases, func(t *testing.T, old *version) {
		example := filepath.Join(must(old.dir())(t), "walferry.example.yaml")
		today.start(t, t.TempDir(), "config", "validate", "-c", example).exits(0)
	})
}

func TestTypeHeader(t *testing.T) {
	eachOf(t, thatRun(first, latest), testTypeHeader)
}

func testTypeHeader(t *testing.T, old *version) {
	w := newWorld(t)
	w.exec("alter table outbox rename type to kind")
	w.outbox = "type_header: of-row, columns: {type: kind}"
	w.publishMessages("type_header: of-message")
	w.ok(old, "init")
	for _, v := range []*version{old, today} {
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
	contains(t, w.start(today, "config", "validate").exits(0).Output(), `headers: {"of-row": "kind"}`, `headers: {"of-message": "type"}`)
}

// A script for the first release gets the same results today, with the flags that CHANGELOG.md names.
func TestFlagsForTheEarlierBehaviour(t *testing.T) {
	t.Parallel()
	for v, script := range map[*version]struct{ init, run, status []string }{
		first: {[]string{"init"}, []string{"run"}, []string{"status"}},
		today: {[]string{"init", "--no-backfill"}, []string{"run", "--exit-on-poison"}, []string{"status", "--ignore-halt"}},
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
			w.ok(v, "poison", "dead-letter", position.FindString(w.ok(v, "poison", "show")))
			w.catchUp(v).exits(0)
			w.delivered("a2")
			w.deadLetters(today, "b1!")
			w.dropSlot()
			w.start(v, script.status...).exits(1)
		})
	}
}

// The two releases contradict each other in some names. The file lists them, and all others must stay as the first release has them.
func TestGoAPIOfTheFirstRelease(t *testing.T) {
	t.Parallel()
	const path = "test/compat/testdata/changed-since-0.1.0.txt"
	listed, found := lines(today.read(t, path)), facts{}
	for _, message := range apiBreaks(t, first, today) {
		name, how, _ := strings.Cut(message, ": ")
		from, to, _ := strings.Cut(strings.ReplaceAll(how, "github.com/jackc/pglogrepl.LSN", "event.LSN"), " to ")
		if from == "changed from "+to && name != "replication.LSN" {
			continue // it follows from the change of that alias
		}
		if how != "removed" {
			how = "changed"
		}
		found.add("%s: %s", name, how)
		if !listed[name+": "+how] {
			t.Errorf("broken since %s: %s", first.name, message)
		}
	}
	for _, line := range listed.missingIn(found) {
		t.Errorf("%q is no longer true: delete it from %s", line, path)
	}
}

func TestProgramWithTheDeprecatedPackages(t *testing.T) {
	run := func(t *testing.T, v *version) string {
		w := newWorld(t)
		w.database = "retain: {max_bytes: 1GiB}"
		w.insert("a1")
		out := must(v.runProgram(t, "embedded", filepath.Join(w.dir, w.config())))(t)
		w.delivered("a1", "a2", "a3", "a4")
		return out
	}
	eachOf(t, thatRun(first, latest), func(t *testing.T, old *version) {
		if got, want := run(t, today), run(t, old); got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
	})
}
