package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/bridge"
)

// drainUpdates runs a bridge to the end of WAL, and returns how many updates it has counted, and how many it has logged.
func (w *world) drainUpdates() (counted, logged int) {
	w.t.Helper()
	o, registry := w.options(w.walEnd(), zerolog.WarnLevel), prometheus.NewRegistry()
	o.Metrics = bridge.NewMetrics(registry, "test", "test")
	r := w.start(o)
	if err := r.wait(); err != nil {
		w.t.Fatal(err)
	}
	families, err := registry.Gather()
	if err != nil {
		w.t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "walferry_updates_ignored_total" {
			counted = int(f.GetMetric()[0].GetCounter().GetValue())
		}
	}
	if strings.Contains(r.log.String(), "s3cret") {
		w.t.Errorf("the log has a payload: %s", r.log)
	}
	return counted, strings.Count(r.log.String(), "a published column was updated")
}

func TestUpdatesOfPublishedColumnsAreCounted(t *testing.T) {
	const insert = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', '%s', 'T', %s);"
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := newWorld(t, admin, withoutCheckpoints)
		w.exec("ALTER TABLE outbox ADD status text, ALTER payload SET STORAGE EXTERNAL; ALTER PUBLICATION walferry SET (publish = 'insert, update')")
		for _, step := range []struct {
			name, sql       string
			counted, logged int
		}{
			{"a status, also beside a value that Postgres leaves out", fmt.Sprintf(insert+insert, "a", "'1'", "b", "to_json(repeat('x', 9000))") +
				"UPDATE outbox SET status = 'sent'; UPDATE outbox SET status = 'done', payload = payload", 0, 0},
			{"the status of rows that are not remembered", "UPDATE outbox SET status = 'old'", 0, 0},
			{"a payload and a key", fmt.Sprintf(insert, "c", "NULL") + `UPDATE outbox SET payload = '"s3cret"' WHERE aggregateid = 'c';
				UPDATE outbox SET status = 'sent'; UPDATE outbox SET aggregateid = 'd' WHERE aggregateid = 'c'`, 2, 1},
			{"a status with the old row", "ALTER TABLE outbox REPLICA IDENTITY FULL; UPDATE outbox SET status = 'full'", 0, 0},
			{"a payload with the old row", "UPDATE outbox SET payload = '2' WHERE aggregateid = 'a'", 1, 1},
		} {
			w.exec(step.sql)
			if counted, logged := w.drainUpdates(); counted != step.counted || logged != step.logged {
				t.Errorf("%s: %d are counted and %d logged, want %d and %d", step.name, counted, logged, step.counted, step.logged)
			}
		}
	})
}

// awaitDoctor waits until doctor says something, because Postgres' statistics lag.
func (w *world) awaitDoctor(want string) (all string) {
	w.t.Helper()
	await(w.t, "doctor to say "+want, func() error {
		w.exec("SELECT pg_stat_force_next_flush()")
		if _, all = w.doctor(0); !strings.Contains(all, want) {
			return fmt.Errorf("it says %s", all)
		}
		return nil
	})
	return all
}

// The publication of init sends no updates, so only doctor can tell.
func TestDoctorWarnsOfUpdatedRows(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	w.exec("ALTER TABLE outbox ADD created_at timestamptz NOT NULL DEFAULT now()")
	w.exec("INSERT INTO outbox (aggregatetype, aggregateid, type) VALUES ('order', 'k', 'T'); UPDATE outbox SET payload = '1'")
	w.awaitDoctor(`warning updated rows: rows of "public"."outbox" were updated 1 times`)
	w.exec("ALTER TABLE outbox ADD status text")
	if all := w.awaitDoctor("note updated rows"); !strings.Contains(all, "harmless if only status changed") {
		t.Errorf("with a status, doctor says %s", all)
	}
}
