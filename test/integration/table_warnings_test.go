package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/doctor"
	"github.com/walferry/walferry/internal/ops/setup"
)

// cure runs the SQL that doctor prints for a check, which must warn before and not afterwards.
func (w *world) cure(check string) {
	w.t.Helper()
	problems, all := w.doctor(0)
	if !strings.Contains(all, "warning "+check+": ") {
		w.t.Fatalf("doctor does not warn of %s: %s", check, all)
	}
	for _, c := range problems {
		for _, step := range c.Cure {
			if c.Name == check && step.In == doctor.Psql {
				w.exec(step.Text)
			}
		}
	}
	if _, all = w.doctor(0); strings.Contains(all, check+": ") {
		w.t.Errorf("after the cure, doctor says %s", all)
	}
}

func TestATableThatIsOpenToTheWeb(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := bareWorld(t, admin, "", nil)
		w.exec("CREATE ROLE anon; ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO anon")
		t.Cleanup(func() { w.dropRole("anon") })
		if said := strings.Join(w.init(), "\n"); !strings.Contains(said, `warning: "public"."outbox" is open to anon`) {
			t.Errorf("init says %s", said)
		}
		w.cure("exposed table")
		w.exec("GRANT INSERT ON outbox TO PUBLIC")
		w.cure("exposed table")
	})
}

func TestDoctorNotesRowLevelSecurity(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	role := w.prefix + "_role"
	w.exec("CREATE ROLE " + role + " LOGIN REPLICATION; GRANT SELECT ON outbox TO " + role + "; ALTER TABLE outbox ENABLE ROW LEVEL SECURITY")
	t.Cleanup(func() { w.dropRole(role) })
	w.as(role)
	if _, all := w.doctor(0); !strings.Contains(all, "note row-level security: ") || !strings.Contains(all, "BYPASSRLS") {
		t.Errorf("doctor says %s", all)
	}
	w.exec("ALTER ROLE " + role + " BYPASSRLS")
	if _, all := w.doctor(0); strings.Contains(all, "row-level security") {
		t.Errorf("with BYPASSRLS, doctor says %s", all)
	}
}

func TestTheColumnsOfTimeAndOrderAreCreatedAndChecked(t *testing.T) {
	w := newWorld(t, newest(t), func(c *config.Config) {
		c.Databases[0].Outbox[0].TimeColumn, c.Databases[0].Outbox[0].OrderColumn = "created_at", "n"
	})
	w.insert("k", "1")
	r := w.run("")
	r.awaitState(bridge.Streaming)
	o := w.pruneOptions()
	o.Keep = time.Millisecond
	if err := w.pruneTo(o, "/"); err != nil {
		t.Error(err)
	}
	r.drain()
	w.exec("ALTER TABLE outbox DROP n, DROP created_at")
	if said := strings.Join(w.init(), "\n"); !strings.Contains(said, `warning: table "public"."outbox" has no column "created_at"`) {
		t.Errorf("init says %s", said)
	}
	w.cure("time_column")
	w.cure("order_column")
	w.exec("ALTER TABLE outbox DROP created_at, ADD created_at bigint")
	if _, all := w.doctor(0); !strings.Contains(all, "has the type bigint") {
		t.Errorf("doctor says %s", all)
	}
}

func TestAnErrorOfABackfillIsExplainedOnce(t *testing.T) {
	w := bareWorld(t, newest(t), "", nil)
	w.exec("CREATE TABLE outbox (id int, aggregatetype text, aggregateid text, type text, payload json); INSERT INTO outbox VALUES (1)")
	_, err := w.recovering(t.Context(), setup.Backfill, nil)
	if text := asError(t, err).Error(); strings.Count(text, "database shop:") != 1 || strings.Count(text, "(hint:") != 1 {
		t.Errorf("got %s, want database and hint once", text)
	}
}
