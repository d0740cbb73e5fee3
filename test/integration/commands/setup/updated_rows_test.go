package setup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/testkit/world"
)

// drainUpdates runs a bridge to the end of WAL, and returns how many updates it has counted, and how many it has logged.
func drainUpdates(w *world.World) (counted, logged int) {
	w.T.Helper()
	o, registry := w.Options(w.Postgres().WALEnd(), zerolog.WarnLevel), prometheus.NewRegistry()
	o.Metrics = bridge.NewMetrics(registry, "test", "test")
	r := w.Start(o)
	if err := r.Wait(); err != nil {
		w.T.Fatal(err)
	}
	families, err := registry.Gather()
	if err != nil {
		w.T.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "walferry_updates_ignored_total" {
			counted = int(f.GetMetric()[0].GetCounter().GetValue())
		}
	}
	if strings.Contains(r.Log.String(), "s3cret") {
		w.T.Errorf("the log has a payload: %s", r.Log)
	}
	return counted, strings.Count(r.Log.String(), "a published column was updated")
}

func TestUpdatesOfPublishedColumnsAreCounted(t *testing.T) {
	world.Parallel(t)
	const insert = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', '%s', 'T', %s);"
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, world.WithoutCheckpoints)
		w.Exec("ALTER TABLE outbox ADD status text, ALTER payload SET STORAGE EXTERNAL; ALTER PUBLICATION walferry SET (publish = 'insert, update')")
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
			w.Exec(step.sql)
			if counted, logged := drainUpdates(w); counted != step.counted || logged != step.logged {
				t.Errorf("%s: %d are counted and %d logged, want %d and %d", step.name, counted, logged, step.counted, step.logged)
			}
		}
	})
}

// awaitDoctor waits until doctor says something, because Postgres' statistics lag.
func awaitDoctor(w *world.World, want string) (all string) {
	w.T.Helper()
	world.Await(w.T, "doctor to say "+want, func() error {
		w.Exec("SELECT pg_stat_force_next_flush()")
		if _, all = w.Commands().Doctor(0); !strings.Contains(all, want) {
			return fmt.Errorf("it says %s", all)
		}
		return nil
	})
	return all
}

// The publication of init sends no updates, so only doctor can tell.
func TestDoctorWarnsOfUpdatedRows(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Exec("ALTER TABLE outbox ADD created_at timestamptz NOT NULL DEFAULT now()")
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type) VALUES ('order', 'k', 'T'); UPDATE outbox SET payload = '1'")
	awaitDoctor(w, `warning updated rows: rows of "public"."outbox" were updated 1 time`)
	w.Exec("ALTER TABLE outbox ADD status text")
	if all := awaitDoctor(w, "note updated rows"); !strings.Contains(all, "harmless if only status changed") {
		t.Errorf("with a status, doctor says %s", all)
	}
}
