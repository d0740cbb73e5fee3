package integration

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/reconcile"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/ops/setup"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// asReplicator lets the world's commands log in as a new role that may replicate and read the outbox, and returns its name.
func (w *world) asReplicator() string {
	w.t.Helper()
	role := w.prefix + "_role"
	w.exec("CREATE ROLE " + role + " LOGIN REPLICATION; GRANT SELECT ON outbox TO " + role)
	w.t.Cleanup(func() { w.dropRole(role) })
	w.as(role)
	return role
}

// doctorSays fails the test unless doctor's report has each of the parts.
func (w *world) doctorSays(parts ...string) (all string) {
	w.t.Helper()
	_, all = w.doctor(0)
	for _, part := range parts {
		if !strings.Contains(all, part) {
			w.t.Errorf("doctor does not say %q:\n%s", part, all)
		}
	}
	return all
}

// shadow puts functions in the place of those of pg_catalog, for later sessions of the world's database.
func (w *world) shadow(functions ...string) {
	w.t.Helper()
	w.exec("CREATE SCHEMA provider; ALTER DATABASE " + w.prefix + " SET search_path = public, provider, pg_catalog")
	for _, f := range functions {
		w.exec("CREATE FUNCTION provider." + f)
	}
}

// A policy hides all rows from walferry's role. No command may take that for an empty table.
func TestHiddenRowsBehindAProxyThatDropsSettings(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	w.order("k", "0")
	w.exec("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY")
	role := w.asReplicator()
	w.behind(&relay{DropsSettings: true})
	r := w.run("")
	_, reconciled := reconcile.Run(t.Context(), reconcile.Options{Options: w.wiring(), Memory: 1 << 20, Dir: t.TempDir(), Timeout: patience})
	w.awaitCaughtUp()
	r.drain()
	want := concat(w.order("k", "1"), w.order("k", "2"))
	w.dropOwnSlot()
	_, recovered := w.recovering(t.Context(), recovery.Run, nil)
	_, backfilled := w.recovering(t.Context(), setup.Backfill, func(o *recovery.Options) { o.AcceptGap = true })
	for command, err := range map[string]error{"recover": recovered, "init --backfill": backfilled, "reconcile": reconciled} {
		if !strings.Contains(fmt.Sprint(err), "row-level security") {
			t.Errorf("%s: got %v, want a refusal that names row-level security", command, err)
		}
	}
	w.exec("ALTER ROLE " + role + " BYPASSRLS")
	w.recover().mustSend(t, want)
}

// The database's own formats reach no event, neither from the slot nor from the table.
func TestFormatsBehindAProxyThatDropsSettings(t *testing.T) {
	w := bareWorld(t, newest(t), "ENCODING LATIN1 TEMPLATE template0", nil)
	w.exec("CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload timestamptz)")
	for _, setting := range []string{"timezone = 'Asia/Tokyo'", "datestyle = 'SQL, DMY'", "standard_conforming_strings = off"} {
		w.exec("ALTER DATABASE " + w.prefix + " SET " + setting)
	}
	w.behind(&relay{DropsSettings: true, InventsPID: true})
	w.setup()
	const insert = "INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES ('order', 'é', '2026-01-02 03:04:05+00')"
	w.exec(insert)
	w.drainAll()
	w.exec(insert)
	w.dropOwnSlot()
	w.recover()
	got := w.published("order")
	if len(got) != 2 {
		t.Errorf("%d events, want 2", len(got))
	}
	for _, e := range got {
		if e.key != "é" || e.value != "2026-01-02 03:04:05+00" {
			t.Errorf("key %q and value %q, want é and 2026-01-02 03:04:05+00", e.key, e.value)
		}
	}
}

func TestSettingsThatDoNotHoldAreRefused(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	w.exec("ALTER DATABASE " + w.prefix + " SET timezone = 'Asia/Tokyo'")
	w.behind(&relay{Ignores: "set_config("})
	mustSay(t, asError(t, w.run(w.walEnd()).wait()), bridge.Fatal, "does not keep its settings", "TimeZone")
}

// Neon's proxy gives each client a process ID of its own, and reports an outage as an internal error.
func TestBehindAProxyWithItsOwnPIDsAndErrors(t *testing.T) {
	w := bareWorld(t, newest(t), "", nil)
	proxy := w.behind(&relay{InventsPID: true})
	w.setup()
	w.mustBeHealthy()
	r := w.run("")
	r.awaitState(bridge.Streaming)
	want := w.order("k", "1")
	w.awaitCaughtUp()

	proxy.down.Store(true)
	w.exec("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1", w.prefix)
	await(t, "a session to be refused", func() error {
		if s := r.bridge.Status(); !strings.Contains(s.LastError, "XX000") {
			return errors.New(s.LastError)
		}
		return nil
	})
	proxy.down.Store(false)
	r.awaitState(bridge.Streaming)
	want = concat(want, w.order("k", "2"))
	w.awaitCaughtUp()
	r.drain()
	w.mustPublish("order", want)
}

func TestProviderThatTakesNoHashedPassword(t *testing.T) {
	const password = "planted-password"
	w := bareWorld(t, newest(t), "", nil)
	w.behind(&relay{Refuses: "SCRAM-SHA-256$", RefusesWith: "XX000"})
	admin, err := pgx.ParseConfig(w.cfg.Databases[0].DSN.Reveal())
	if err != nil {
		t.Fatal(err)
	}
	role := w.prefix + "_role"
	w.as(role)
	w.cfg.Databases[0].DSN += config.Secret("&password=" + password)
	o := w.wiring()
	o.Admin = admin
	e := asError(t, setup.Run(t.Context(), o, func(string) {}))
	mustSay(t, e, bridge.Fatal, "create the role yourself", `CREATE ROLE "`+role+`" LOGIN PASSWORD`, "run `walferry init` again")
	if strings.Contains(e.Error(), password) || strings.Contains(e.Error(), "SCRAM-SHA-256$") {
		t.Errorf("the error shows the password or its hash: %v", e)
	}
	w.exec("CREATE ROLE " + role + " LOGIN PASSWORD '" + password + "'")
	t.Cleanup(func() { w.dropRole(role) })
	if err := setup.Run(t.Context(), o, func(string) {}); err != nil {
		t.Fatal(err)
	}
}

// Each provider has its own switch for logical replication. Aurora does not even tell the end of its WAL without it.
func TestLogicalReplicationIsOffAtAProvider(t *testing.T) {
	pg := ownPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{"wal_level": "replica"}})
	for name, setting := range map[string]string{"Aurora": "rds.logical_replication", "RDS": "rds.logical_replication", "Cloud SQL": "cloudsql.logical_decoding"} {
		t.Run(name, func(t *testing.T) {
			w := bareWorld(t, pg.DSN("postgres"), "", nil)
			w.exec("ALTER DATABASE " + w.prefix + " SET " + setting + " = off")
			if name == "Aurora" {
				w.shadow("pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS $$ BEGIN RAISE 'wal_level must be logical' USING ERRCODE = '55000'; END $$")
			}
			mustSay(t, w.setupError(), bridge.Fatal, "wal_level is replica", setting)
			w.mustStop(bridge.Fatal, "wal_level is replica", setting)
			if all := w.doctorSays("wal_level is replica", setting); strings.Contains(all, "ALTER SYSTEM SET wal_level") {
				t.Errorf("doctor advises what the provider forbids:\n%s", all)
			}
		})
	}
}

// Postgres 19 turns logical decoding on with the first slot. This server decodes too, and only reports what that one does.
func TestReplicaIsEnoughFromPostgres19(t *testing.T) {
	w := bareWorld(t, newest(t), "", nil)
	w.shadow(`current_setting(text) RETURNS text LANGUAGE sql AS
		$$ SELECT CASE $1 WHEN 'wal_level' THEN 'replica' WHEN 'server_version_num' THEN '190000' ELSE pg_catalog.current_setting($1) END $$`)
	w.setup()
	want := w.order("k", "1")
	w.drainAll()
	w.mustBeHealthy()
	w.mustPublish("order", want)
}

func TestRevokedRightsAreNamed(t *testing.T) {
	for object, right := range map[string]string{"FUNCTION pg_catalog.pg_control_system()": "EXECUTE", "pg_catalog.pg_replication_slots": "SELECT"} {
		w := newWorld(t, newest(t), nil)
		role := w.asReplicator()
		w.exec("REVOKE " + right + " ON " + object + " FROM PUBLIC")
		grant := "GRANT " + right + " ON " + object + ` TO "` + role + `";`
		w.mustStop(bridge.Fatal, grant)
		w.doctorSays("GRANT", strings.TrimSuffix(object[strings.Index(object, ".")+1:], "()"))
		w.exec(grant)
		w.drainAll()
	}
}

// The server was promoted, and does not tell where its timeline began.
func TestWithoutTimelineHistory(t *testing.T) {
	primary := ownPostgres(t, "18", servers.PostgresOptions{})
	standby, err := primary.Standby(t.Context(), servers.StandbyOptions{Slot: physicalSlot})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = standby.Close() })
	w := newWorld(t, primary.DSN("postgres"), nil)
	want := w.order("k", "1")
	w.drainAll()
	missing := w.order("k", "2")
	w.awaitStandby()
	if err := errors.Join(primary.Stop("immediate"), standby.Promote(t.Context())); err != nil {
		t.Fatal(err)
	}
	w.admin = standby.DSN("postgres")
	w.cfg.Databases[0].DSN = config.Secret(w.dsn())
	w.reconnect()
	direct := w.cfg.Databases[0].DSN
	refusing := func() { w.behind(&relay{Refuses: "TIMELINE_HISTORY", RefusesWith: "42501"}) }
	refusing()

	w.exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", w.prefix)
	w.mustStop(bridge.Gap, "does not tell where it left timeline 1", "`walferry recover`")
	w.recover().mustSend(t, missing)
	want = concat(want, missing, w.order("k", "3"))
	w.drainAll()
	w.doctorSays("does not tell the history of timeline 2")

	// A checkpoint that knows where the timeline began holds without the history too.
	w.cfg.Databases[0].DSN = direct
	want = concat(want, w.order("k", "4"))
	w.drainAll()
	refusing()
	want = concat(want, w.order("k", "5"))
	w.drainAll()

	missing = w.order("k", "6")
	w.dropOwnSlot()
	w.recover().mustSend(t, missing)
	w.mustPublish("order", concat(want, missing))

	fresh := bareWorld(t, w.admin, "", nil)
	fresh.behind(&relay{Refuses: "TIMELINE_HISTORY", RefusesWith: "58P01"}) // as if the file were missing
	fresh.setup()
	want = fresh.order("k", "1")
	fresh.drainAll()
	fresh.mustPublish("order", want)
}

func TestSlotLostByIdlingSaysSo(t *testing.T) {
	pg := ownPostgres(t, "18", servers.PostgresOptions{})
	w := newWorld(t, pg.DSN("postgres"), nil)
	if err := pg.SetConf(t.Context(), map[string]string{"idle_replication_slot_timeout": "1s"}); err != nil {
		t.Fatal(err)
	}
	await(t, "the slot to be invalidated", func() error {
		w.exec("CHECKPOINT")
		if w.query("SELECT coalesce(invalidation_reason, '') FROM pg_replication_slots WHERE slot_name = $1", w.prefix) == "" {
			return errors.New("it is valid")
		}
		return nil
	})
	said := w.mustStop(bridge.Lost, "nobody read it", "raise idle_replication_slot_timeout", "`walferry recover`").err.Error()
	if strings.Contains(said, "removed WAL") || strings.Contains(said, "max_slot_wal_keep_size") {
		t.Errorf("it blames the size of the WAL: %s", said)
	}
}
