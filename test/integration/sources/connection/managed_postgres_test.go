package connection

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/internal/wiring"
)

// asReplicator lets the world's commands log in as a new role that may replicate and read the outbox, and returns its name.
func asReplicator(w *world.World) string {
	w.T.Helper()
	role := w.Prefix + "_role"
	w.Exec("CREATE ROLE " + role + " LOGIN REPLICATION; GRANT SELECT ON outbox TO " + role)
	w.T.Cleanup(func() { w.Postgres().DropRole(role) })
	w.As(role)
	return role
}

// A policy hides all rows from walferry's role. No command may take that for an empty table.
func TestHiddenRowsBehindAProxyThatDropsSettings(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Order("k", "0")
	w.Exec("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY")
	role := asReplicator(w)
	behind(w, &relay{DropsSettings: true})
	r := w.Run("")
	_, reconciled := reconcile.Run(t.Context(), reconcile.Options{DB: w.Open(), Memory: 1 << 20, Dir: t.TempDir(), Timeout: world.Patience})
	w.AwaitCaughtUp()
	r.Drain()
	want := world.Concat(w.Order("k", "1"), w.Order("k", "2"))
	w.Postgres().DropOwnSlot()
	_, recovered := w.Commands().Recovering(t.Context(), recovery.Run, nil)
	_, backfilled := w.Commands().Recovering(t.Context(), setup.Backfill, func(o *recovery.Options) { o.DB.AcceptGap = true })
	for command, err := range map[string]error{"recover": recovered, "init --backfill": backfilled, "reconcile": reconciled} {
		if !strings.Contains(fmt.Sprint(err), "row-level security") {
			t.Errorf("%s: got %v, want a refusal that names row-level security", command, err)
		}
	}
	w.Exec("ALTER ROLE " + role + " BYPASSRLS")
	w.Commands().Recover().MustSend(t, want)
}

// The database's own formats reach no event, neither from the slot nor from the table.
func TestFormatsBehindAProxyThatDropsSettings(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Oldest(t), "ENCODING LATIN1 TEMPLATE template0", nil) // Postgres 19 has only standard strings
	w.Exec("CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload timestamptz)")
	for _, setting := range []string{"timezone = 'Asia/Tokyo'", "datestyle = 'SQL, DMY'", "standard_conforming_strings = off"} {
		w.Exec("ALTER DATABASE " + w.Prefix + " SET " + setting)
	}
	behind(w, &relay{DropsSettings: true, InventsPID: true})
	w.Setup()
	const insert = "INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES ('order', 'é', '2026-01-02 03:04:05+00')"
	w.Exec(insert)
	w.DrainAll()
	w.Exec(insert)
	w.Postgres().DropOwnSlot()
	w.Commands().Recover()
	got := w.Published("order")
	if len(got) != 2 {
		t.Errorf("%d events, want 2", len(got))
	}
	for _, e := range got {
		if e.Key != "é" || e.Value != "2026-01-02 03:04:05+00" {
			t.Errorf("key %q and value %q, want é and 2026-01-02 03:04:05+00", e.Key, e.Value)
		}
	}
}

func TestSettingsThatDoNotHoldAreRefused(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Exec("ALTER DATABASE " + w.Prefix + " SET timezone = 'Asia/Tokyo'")
	behind(w, &relay{Ignores: "set_config("})
	world.MustSay(t, world.AsError(t, w.Run(w.Postgres().WALEnd()).Wait()), bridge.Fatal, "does not keep its settings", "TimeZone")
}

// Neon's proxy gives each client a process ID of its own, and reports an outage as an internal error.
func TestBehindAProxyWithItsOwnPIDsAndErrors(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	proxy := behind(w, &relay{InventsPID: true})
	w.Setup()
	w.Commands().MustBeHealthy()
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	want := w.Order("k", "1")
	w.AwaitCaughtUp()

	proxy.down.Store(true)
	w.Exec("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1", w.Prefix)
	world.Await(t, "a session to be refused", func() error {
		if s := r.Bridge.Status(); !strings.Contains(s.LastError, "XX000") {
			return errors.New(s.LastError)
		}
		return nil
	})
	proxy.down.Store(false)
	r.AwaitState(monitor.Streaming)
	want = world.Concat(want, w.Order("k", "2"))
	w.AwaitCaughtUp()
	r.Drain()
	w.MustPublish("order", want)
}

func TestProviderThatTakesNoHashedPassword(t *testing.T) {
	world.Parallel(t)
	const password = "planted-password"
	w := world.Bare(t, world.Newest(t), "", nil)
	behind(w, &relay{Refuses: "SCRAM-SHA-256$", RefusesWith: "XX000"})
	admin, err := pgx.ParseConfig(w.Cfg.Databases[0].DSN.Reveal())
	if err != nil {
		t.Fatal(err)
	}
	role := w.Prefix + "_role"
	w.As(role)
	w.Cfg.Databases[0].DSN += config.Secret("&password=" + password)
	o := w.Wiring()
	o.Admin = admin
	e := world.AsError(t, setup.Run(t.Context(), wiring.Process{}.Open(o), func(string) {}))
	world.MustSay(t, e, bridge.Fatal, "create the role yourself", `CREATE ROLE "`+role+`" LOGIN PASSWORD`, "run `walferry init` again")
	if strings.Contains(e.Error(), password) || strings.Contains(e.Error(), "SCRAM-SHA-256$") {
		t.Errorf("the error shows the password or its hash: %v", e)
	}
	w.Exec("CREATE ROLE " + role + " LOGIN PASSWORD '" + password + "'")
	t.Cleanup(func() { w.Postgres().DropRole(role) })
	if err := setup.Run(t.Context(), wiring.Process{}.Open(o), func(string) {}); err != nil {
		t.Fatal(err)
	}
}

// Each provider has its own switch for logical replication. Aurora does not even tell the end of its WAL without it.
func TestLogicalReplicationIsOffAtAProvider(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{"wal_level": "replica"}})
	for name, setting := range map[string]string{
		"Aurora": "rds.logical_replication", "RDS": "rds.logical_replication", "Cloud SQL": "cloudsql.logical_decoding", "AlloyDB": "alloydb.logical_decoding",
	} {
		t.Run(name, func(t *testing.T) {
			w := world.Bare(t, pg.DSN("postgres"), "", nil)
			w.Exec("ALTER DATABASE " + w.Prefix + " SET " + setting + " = off")
			if name == "Aurora" {
				w.Exec(`ALTER FUNCTION pg_current_wal_lsn RENAME TO real_lsn;
					CREATE FUNCTION pg_catalog.pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE plpgsql
					AS $$ BEGIN RAISE 'wal_level must be logical' USING ERRCODE = '55000'; END $$`)
			}
			world.MustSay(t, w.Commands().SetupError(), bridge.Fatal, "wal_level is replica", setting)
			w.MustStop(bridge.Fatal, "wal_level is replica", setting)
			if all := w.Commands().DoctorSays("wal_level is replica", setting); strings.Contains(all, "ALTER SYSTEM SET wal_level") {
				t.Errorf("doctor advises what the provider forbids:\n%s", all)
			}
		})
	}
}

// Postgres 19 turns logical decoding on with the first slot.
func TestReplicaIsEnoughFromPostgres19(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, "19", servers.PostgresOptions{Settings: map[string]string{"wal_level": "replica"}})
	w := world.Bare(t, pg.DSN("postgres"), "", nil)
	w.Setup()
	want := w.Order("k", "1")
	w.DrainAll()
	w.Commands().MustBeHealthy()
	w.MustPublish("order", want)
}

func TestRevokedRightsAreNamed(t *testing.T) {
	world.Parallel(t)
	for object, right := range map[string]string{"FUNCTION pg_catalog.pg_control_system()": "EXECUTE", "pg_catalog.pg_replication_slots": "SELECT"} {
		w := world.New(t, world.Newest(t), nil)
		role := asReplicator(w)
		w.Exec("REVOKE " + right + " ON " + object + " FROM PUBLIC")
		grant := "GRANT " + right + " ON " + object + ` TO "` + role + `";`
		w.MustStop(bridge.Fatal, grant)
		w.Commands().DoctorSays("GRANT", strings.TrimSuffix(object[strings.Index(object, ".")+1:], "()"))
		w.Exec(grant)
		w.DrainAll()
	}
}

// The server was promoted, and does not tell where its timeline began.
func TestWithoutTimelineHistory(t *testing.T) {
	world.Parallel(t)
	primary := world.OwnPostgres(t, servers.NewestPostgres, servers.PostgresOptions{})
	standby, err := primary.Standby(t.Context(), servers.StandbyOptions{Slot: world.PhysicalSlot})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = standby.Close() })
	w := world.New(t, primary.DSN("postgres"), nil)
	want := w.Order("k", "1")
	w.DrainAll()
	missing := w.Order("k", "2")
	w.Postgres().AwaitStandby()
	if err := errors.Join(primary.Stop("immediate"), standby.Promote(t.Context())); err != nil {
		t.Fatal(err)
	}
	w.Admin = standby.DSN("postgres")
	w.Cfg.Databases[0].DSN = config.Secret(w.DSN())
	w.Postgres().Reconnect()
	direct := w.Cfg.Databases[0].DSN
	refusing := func() { behind(w, &relay{Refuses: "TIMELINE_HISTORY", RefusesWith: "42501"}) }
	refusing()

	w.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", w.Prefix)
	w.MustStop(bridge.Gap, "does not tell where it left timeline 1", "`walferry repair`")
	w.Commands().Recover().MustSend(t, missing)
	want = world.Concat(want, missing, w.Order("k", "3"))
	w.DrainAll()
	w.Commands().DoctorSays("does not tell the history of timeline 2")

	// A checkpoint that knows where the timeline began holds without the history too.
	w.Cfg.Databases[0].DSN = direct
	want = world.Concat(want, w.Order("k", "4"))
	w.DrainAll()
	refusing()
	want = world.Concat(want, w.Order("k", "5"))
	w.DrainAll()

	missing = w.Order("k", "6")
	w.Postgres().DropOwnSlot()
	w.Commands().Recover().MustSend(t, missing)
	w.MustPublish("order", world.Concat(want, missing))

	fresh := world.Bare(t, w.Admin, "", nil)
	behind(fresh, &relay{Refuses: "TIMELINE_HISTORY", RefusesWith: "58P01"}) // as if the file were missing
	fresh.Setup()
	want = fresh.Order("k", "1")
	fresh.DrainAll()
	fresh.MustPublish("order", want)
}

func TestSlotLostByIdlingSaysSo(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, servers.NewestPostgres, servers.PostgresOptions{})
	w := world.New(t, pg.DSN("postgres"), nil)
	if err := pg.SetConf(t.Context(), map[string]string{"idle_replication_slot_timeout": "1s"}); err != nil {
		t.Fatal(err)
	}
	world.Await(t, "the slot to be invalidated", func() error {
		w.Exec("CHECKPOINT")
		if w.Query("SELECT coalesce(invalidation_reason, '') FROM pg_replication_slots WHERE slot_name = $1", w.Prefix) == "" {
			return errors.New("it is valid")
		}
		return nil
	})
	said := w.MustStop(bridge.Lost, "nobody read it", "raise idle_replication_slot_timeout", "`walferry repair`").Err.Error()
	if strings.Contains(said, "removed WAL") || strings.Contains(said, "max_slot_wal_keep_size") {
		t.Errorf("it blames the size of the WAL: %s", said)
	}
}

// init and doctor try a physical stream, which walferry does not need otherwise.
func TestProviderThatForbidsPhysicalStreams(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	behind(w, &relay{Refuses: "START_REPLICATION PHYSICAL", RefusesWith: "0A000"})
	w.Setup()
	w.Commands().MustBeHealthy()
}

// The administrator of Cloud SQL begins without REPLICATION, and there is no superuser.
func TestAdministratorWhoCannotReplicate(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	admin, role := w.Prefix+"_admin", w.Prefix+"_role"
	w.Exec("CREATE ROLE " + admin + " LOGIN CREATEROLE; GRANT CREATE ON DATABASE " + w.Prefix + " TO " + admin + "; GRANT CREATE ON SCHEMA public TO " + admin)
	adminDSN := strings.Replace(w.Cfg.Databases[0].DSN.Reveal(), "user=postgres", "user="+admin, 1)
	w.As(role)
	args := []string{"init", "--config", w.ConfigFile(""), "--admin-dsn", adminDSN}

	advice := `ALTER ROLE "` + admin + `" LOGIN REPLICATION;`
	if _, said := world.Walferry(t, args...).Exit(1); !strings.Contains(said, advice) {
		t.Fatalf("init does not advise %s: %s", advice, said)
	}
	w.Exec(advice)
	world.Walferry(t, args...).Exit(0)
}
