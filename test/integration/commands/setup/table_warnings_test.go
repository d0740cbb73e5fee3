package setup

import (
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/commands/doctor"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

// cure runs the SQL that doctor prints for a check, which must warn before and not afterwards.
func cure(w *world.World, check string) {
	w.T.Helper()
	problems, all := w.Commands().Doctor(0)
	if !strings.Contains(all, "warning "+check+": ") {
		w.T.Fatalf("doctor does not warn of %s: %s", check, all)
	}
	for _, c := range problems {
		for _, step := range c.Cure {
			if c.Name == check && step.In == doctor.Psql {
				w.Exec(step.Text)
			}
		}
	}
	if _, all = w.Commands().Doctor(0); strings.Contains(all, check+": ") {
		w.T.Errorf("after the cure, doctor says %s", all)
	}
}

func TestATableThatIsOpenToTheWeb(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", nil)
		w.Exec("CREATE ROLE anon; ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO anon")
		t.Cleanup(func() { w.Postgres().DropRole("anon") })
		w.Exec(world.OutboxTable)
		if said := strings.Join(w.Commands().Init(), "\n"); !strings.Contains(said, `warning: "public"."outbox" is open to anon`) {
			t.Errorf("init says %s", said)
		}
		cure(w, "exposed table")
		w.Exec("GRANT INSERT ON outbox TO PUBLIC")
		cure(w, "exposed table")
	})
}

func TestDoctorNotesRowLevelSecurity(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	role := w.Prefix + "_role"
	w.Exec("CREATE ROLE " + role + " LOGIN REPLICATION; GRANT SELECT ON outbox TO " + role + "; ALTER TABLE outbox ENABLE ROW LEVEL SECURITY")
	t.Cleanup(func() { w.Postgres().DropRole(role) })
	w.As(role)
	if _, all := w.Commands().Doctor(0); !strings.Contains(all, "note row-level security: ") || !strings.Contains(all, "BYPASSRLS") {
		t.Errorf("doctor says %s", all)
	}
	w.Exec("ALTER ROLE " + role + " BYPASSRLS")
	if _, all := w.Commands().Doctor(0); strings.Contains(all, "row-level security") {
		t.Errorf("with BYPASSRLS, doctor says %s", all)
	}
}

func TestTheColumnsOfTimeAndOrderAreCreatedAndChecked(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), func(c *config.Config) {
		c.Databases[0].Outbox[0].TimeColumn, c.Databases[0].Outbox[0].OrderColumn = "created_at", "n"
	})
	w.Insert("k", "1")
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	o := w.Commands().PruneOptions()
	o.Keep = time.Millisecond
	if err := w.Commands().PruneTo(o, "/"); err != nil {
		t.Error(err)
	}
	r.Drain()
	w.Exec("ALTER TABLE outbox DROP n, DROP created_at")
	if said := strings.Join(w.Commands().Init(), "\n"); !strings.Contains(said, `warning: table "public"."outbox" has no column "created_at"`) {
		t.Errorf("init says %s", said)
	}
	cure(w, "time_column")
	cure(w, "order_column")
	w.Exec("ALTER TABLE outbox DROP created_at, ADD created_at bigint")
	if _, all := w.Commands().Doctor(0); !strings.Contains(all, "has the type bigint") {
		t.Errorf("doctor says %s", all)
	}
}

func TestAnErrorOfABackfillIsExplainedOnce(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec("CREATE TABLE outbox (id int, aggregatetype text, aggregateid text, type text, payload json); INSERT INTO outbox VALUES (1)")
	_, err := w.Commands().Recovering(t.Context(), setup.Backfill, nil)
	if text := world.AsError(t, err).Error(); strings.Count(text, "database shop:") != 1 || strings.Count(text, "(hint:") != 1 {
		t.Errorf("got %s, want database and hint once", text)
	}
}
