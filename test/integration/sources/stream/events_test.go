package stream

import (
	"fmt"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestRowsAndMessagesInCommitOrder(t *testing.T) {
	world.Parallel(t)
	world.OnEveryPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		const message = `SELECT pg_logical_emit_message(true, 'outbox', '{"id":"m-%d","aggregatetype":"order","aggregateid":"k","type":"T","payload":%s}')`
		w.Insert("k", `{"n": 0}`)
		w.Exec("BEGIN")
		w.Insert("k", `{"n": 1}`)
		w.Exec(fmt.Sprintf(message, 2, `{"n":   2}`))
		w.Insert("k", `{"n": 3}`)
		w.Exec("COMMIT")
		w.Exec(fmt.Sprintf(message, 4, `"text with \"quotes\""`))
		w.Exec("SELECT pg_logical_emit_message(true, 'other-prefix', 'no JSON at all')")
		w.Exec("SELECT pg_logical_emit_message(false, 'outbox', 'not transactional')")
		w.Exec("BEGIN")
		w.Exec(fmt.Sprintf(message, 99, `"never"`))
		w.Insert("k", `{"n": 99}`)
		w.Exec("ROLLBACK")
		w.Insert("k", `{"n": 5}`)
		written := world.LSNOf(t, w.Query("SELECT pg_current_wal_flush_lsn()::text"))
		w.DrainAll()

		want := []string{`{"n": 0}`, `{"n": 1}`, `{"n":   2}`, `{"n": 3}`, `text with "quotes"`, `{"n": 5}`}
		records := w.Records()
		if len(records) != len(want) {
			t.Fatalf("%d records, want %d", len(records), len(want))
		}
		positions := map[string]bool{}
		for i, r := range records {
			if r.Topic != w.Prefix+".order" || string(r.Key) != "k" || string(r.Value) != want[i] {
				t.Errorf("record %d: %s %q %q, want value %q", i, r.Topic, r.Key, r.Value, want[i])
			}
			if world.Header(r, "id") == "" || len(r.Headers) != 2 {
				t.Errorf("record %d: headers %v", i, r.Headers)
			}
			positions[world.Header(r, "walferry-position")] = true
		}
		if len(positions) != len(want) {
			t.Errorf("positions are not unique: %v", positions)
		}
		if got := w.Postgres().Confirmed(); got < written {
			t.Errorf("confirmed %s, want at least %s", got, written)
		}
	})
}

func TestNothingIsPublishedTwiceAfterADrain(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	for round := range 5 {
		for i := range 20 {
			w.Insert("k", fmt.Sprint(round*20+i))
		}
		w.DrainAll()
	}
	records := w.Records()
	for i, r := range records {
		if string(r.Value) != fmt.Sprint(i) {
			t.Fatalf("record %d is %s", i, r.Value)
		}
	}
	if len(records) != 100 {
		t.Errorf("%d records, want 100", len(records))
	}
}
