package state

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

// onlyOrders makes every event of the aggregate type invoice unroutable.
const onlyOrders = "allowed_topics: [outbox.event.order], "

func invoice(w *world.World, key, payload string) {
	w.T.Helper()
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('invoice', $1, 'T', $2)", key, payload)
}

// openLetters returns the positions of the open dead letters, of which there must be n.
func (f *fileWorld) openLetters(n int) (positions []string) {
	f.T.Helper()
	for line := range strings.Lines(f.ends("dlq list --json", 0, "walferry_state.dead_letters")) {
		var l struct{ Origin string }
		if err := json.Unmarshal([]byte(line), &l); err != nil {
			f.T.Fatal(err)
		}
		positions = append(positions, strings.TrimPrefix(l.Origin, "public.outbox "))
	}
	if len(positions) != n {
		f.T.Fatalf("the open dead letters are %q, want %d", positions, n)
	}
	return positions
}

func TestFileNoticesAndRecoversAGap(t *testing.T) {
	for name, lose := range map[string]string{
		"advanced": "SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())",
		"dropped":  "SELECT pg_drop_replication_slot($1)",
	} {
		t.Run(name, func(t *testing.T) {
			f := newFileWorld(t, world.Newest(t))
			f.Setup()
			f.Insert("k", "1")
			f.Insert("k", "2")
			f.Exec(lose, f.Prefix)
			f.ends("run", 67, "walferry repair")
			f.ends("recover --json", 0, "schema walferry_state")
			f.Insert("k", "3")
			f.catchUp()
			fileHas(f.World, "1 2 3")
			if r := f.Records(); world.Header(r[0], "walferry-position") != "" || world.Header(r[2], "walferry-position") == "" {
				t.Error("only an event from the WAL must have a position")
			}
		})
	}
}

func TestFileGetsOutOfAFullDisk(t *testing.T) {
	f := newFileWorld(t, world.Newest(t))
	f.Setup()
	free := f.Postgres().FillDisk()
	f.Insert("k", "1")
	r := f.Run("")
	awaitHint(r, "docs/guides/state.md")
	r.Drain()
	f.Postgres().DropSlot(f.Prefix)
	free()
	f.ends("recover", 0)
	f.Insert("k", "2")
	f.catchUp()
	fileHas(f.World, "1 2")
}

func TestFileBackfills(t *testing.T) {
	f := newFileWorld(t, world.Newest(t))
	f.Exec(f.ends("init --print", 0))
	f.withOwnRole().table = onlyOrders + "on_poison: dead_letter"
	f.Insert("k", "1")
	invoice(f.World, "i", "2")
	f.ends("init --admin-dsn "+f.Admin, 64, "--backfill")
	f.ends("init --backfill --admin-dsn "+f.Admin, 0)
	f.Insert("k", "3")
	f.catchUp()
	f.openLetters(1)
	f.table = ""
	f.ends("dlq retry", 0)
	fileHas(f.World, "1 3 2")
}

func TestFileRetriesDeadLetters(t *testing.T) {
	for name, running := range map[string]bool{"alone": false, "by the running bridge": true} {
		t.Run(name, func(t *testing.T) {
			f := newFileWorld(t, world.Newest(t))
			f.Setup()
			f.table = onlyOrders + "on_poison: dead_letter"
			invoice(f.World, "a", "1")
			invoice(f.World, "b", "2")
			f.Insert("k", "3")
			f.catchUp()
			f.table = "on_poison: dead_letter"
			if running {
				run := f.cli("run")
				run.AwaitStreaming()
				defer run.Terminate()
			}
			f.ends("dlq retry --discard "+f.openLetters(2)[0], 0)
			f.ends("dlq retry", 0)
			f.openLetters(0)
			fileHas(f.World, "3 2")
		})
	}
}

func TestFileParksKeys(t *testing.T) {
	f := newFileWorld(t, world.Newest(t))
	f.Setup()
	f.table = "on_poison: dead_letter, park_keys: true"
	f.Insert("a", `"`+strings.Repeat("x", 2<<20)+`"`)
	f.catchUp()
	f.Insert("a", "1")
	f.Insert("b", "2")
	run := f.cli("run")
	fileHas(f.World, "2")
	f.ends("dlq retry --discard "+f.openLetters(2)[0], 0)
	f.Insert("a", "3")
	fileHas(f.World, "2 1 3")
	run.Terminate()
}

func TestFileReplays(t *testing.T) {
	f := newFileWorld(t, world.Newest(t))
	f.database = "retain: {max_bytes: 1GiB}"
	t.Cleanup(func() { f.Postgres().DropSlot(f.Prefix + "_retain") })
	f.ends("init", 0)
	f.Insert("k", "1")
	f.catchUp()
	run := f.cli("run")
	f.ends("checkpoint save before", 0)
	f.Insert("k", "2")
	hurry(f.World)
	if out := f.ends("replay --from before --to stdout", 0, `"value":"2"`); strings.Count(out, "\n") != 1 {
		t.Errorf("the replay prints %s", out)
	}
	f.ends("replay --from before", 1, "stop `walferry run")
	run.Terminate()
	f.ends("replay --from before", 0)
	f.ends("replay --from-table", 0)
	fileHas(f.World, "1 2 2 1 2")
	if topic := f.Records()[2].Topic; topic != "replay.outbox.event.order" {
		t.Errorf("the replay has the topic %s", topic)
	}
}

func TestFilePrunesWhatWasDelivered(t *testing.T) {
	f := newFileWorld(t, world.Newest(t))
	f.Setup()
	f.Exec("ALTER TABLE outbox ADD written timestamptz DEFAULT '2000-01-01'")
	f.table = onlyOrders + "on_poison: dead_letter, time_column: written"
	run := f.cli("run")
	invoice(f.World, "i", "1")
	f.Insert("k", "2")
	fileHas(f.World, "2")
	for range 2 { // the second time there is only progress without events, which the bridge would write after 30 s
		f.ends("prune --keep 1h --timeout 25s", 0)
	}
	if left := f.Query("SELECT concat(string_agg(payload::text, ' ')) FROM outbox"); left != "1" {
		t.Errorf("the table has %q, want only the row of the dead letter", left)
	}
	run.Terminate()
}
