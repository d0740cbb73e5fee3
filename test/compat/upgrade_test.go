package compat

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// interruptReplay publishes 300 events with v after the saved checkpoint "s", and kills a replay of them. It returns the replay's ID.
func (w *world) interruptReplay(v *version) (replay string, ids []string) {
	w.Helper()
	w.database = "retain: {max_bytes: 1GiB}"
	w.ok(v, "init")
	w.insert("a1")
	w.catchUp(v).exits(0)
	w.ok(v, "checkpoint", "save", "s")
	for i := range 300 {
		ids = append(ids, fmt.Sprintf("r%03d", i))
	}
	w.insert(ids...)
	w.catchUp(v).exits(0)
	p := w.start(v, "replay", "--from", "s", "--rate", "2", "--topic-prefix", w.prefix)
	p.await("the state of the replay", func() bool {
		for key := range w.state() {
			if id, ok := strings.CutPrefix(key, "/replay/"); ok {
				replay = id
			}
		}
		return replay != ""
	})
	p.signal(syscall.SIGKILL).Wait()
	w.freeSlot()
	return replay, ids
}

// This covers what has a meaning only together with its Postgres server: the state of a replay, the retention slot, the checkpoint's snapshot.
func TestUpgradeContinuesReplayAndRecovery(t *testing.T) {
	eachRelease(t, func(t *testing.T, old *version) {
		w := newWorld(t)
		replay, ids := w.interruptReplay(old)
		hasValues(t, w.ok(today, "replay", "window", "--json"), ".interrupted[]", w.state()["/replay/"+replay])
		w.ok(today, "replay", "--resume", replay, "--rate", "0")
		var replayed []string
		for _, r := range w.records(w.prefix + "events") {
			if id := header(r, "id"); !slices.Contains(replayed, id) {
				replayed = append(replayed, id)
			}
		}
		for _, got := range [][]string{replayed, texts(w.ok(today, "replay", "--from", "s", "--to", "stdout"), ".headers.id")} {
			if !slices.Equal(got, ids) {
				t.Errorf("got the replay %s, want %s", got, ids)
			}
		}
		w.dropSlot()
		w.insert("a2")
		w.ok(today, "recover")
		w.insert("a3")
		w.catchUp(today).exits(0)
		w.delivered(append(ids, "a1", "a2", "a3")...)
	})
}

func TestUpgradeWhileHalted(t *testing.T) {
	eachRelease(t, func(t *testing.T, old *version) {
		w := newWorld(t)
		w.top = "delivery: exactly_once"
		w.ok(old, "init")
		w.insert("a1", "b1!", "a2")
		w.ok(today, "dlq", "add", w.halt(old))
		w.catchUp(today).exits(0)
		w.delivered("a1", "a2")
		w.deadLetters(today, "b1!")
	})
}

// drop knows by a comment that init has created the publication.
func TestUpgradeDropsWhatInitCreated(t *testing.T) {
	eachReleaseFrom(t, second, func(t *testing.T, old *version) {
		w := newWorld(t)
		w.database = "retain: {max_bytes: 1GiB}"
		w.ok(old, "init")
		w.ok(today, "drop", "--yes")
		if left := w.text("select array(select pubname from pg_publication union all select slot_name from pg_replication_slots)::text"); left != "{}" {
			t.Errorf("got the publications and slots %s, want none", left)
		}
	})
}

func TestUpgradeAppendsToTheFile(t *testing.T) {
	eachReleaseFrom(t, second, func(t *testing.T, old *version) {
		w := newWorld(t)
		const file = "events.json"
		w.sink = "file: " + file
		w.ok(old, "init")
		w.exec("select pg_copy_logical_replication_slot('walferry', 'copy')")
		w.insert("a1")
		w.catchUp(old).exits(0)
		line := w.read(file)
		w.write(file, line+line[:30]) // as after a crash
		w.dropSlot()
		w.exec("select pg_copy_logical_replication_slot('copy', 'walferry')")
		w.catchUp(today).exits(0)
		again, kept := strings.CutPrefix(w.read(file), line)
		if !kept {
			t.Fatalf("got the file %s, want it to begin with %s", again, line)
		}
		hasValues(t, again, "", line)
	})
}

// hasValues requires that the JSON got has every value of the JSON want, below path.
func hasValues(t *testing.T, got, path, want string) {
	t.Helper()
	found, wanted := facts{}, facts{}
	eachLeaf(got, func(at string, value any) { found.add("%s=%#v", at, value) })
	eachLeaf(want, func(at string, value any) { wanted.add("%s=%#v", path+at, value) })
	if missing := wanted.missingIn(found); len(missing) > 0 || len(wanted) == 0 {
		t.Errorf("%s of %q are missing in %s", missing, want, got)
	}
}
