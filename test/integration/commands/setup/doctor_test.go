package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/commands/doctor"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// A healthy pair gets no warning: after init, while a bridge runs, and for a role that has only what it needs. Before init, the
// printed cure is init.
func TestDoctorOfAHealthyPair(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", nil)
		w.Cfg.Checkpoint.Topic = w.Prefix + ".checkpoints"
		file := w.ConfigFile("")
		out, _ := world.Walferry(t, "doctor", "--config", file).Exit(1)
		if !strings.Contains(out, " walferry init --config "+file+"\n") {
			t.Errorf("before init: %s", out)
		}
		if n := w.Query("SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix); n != "0" {
			t.Error("doctor has created a slot")
		}
		w.Setup()
		role := w.Prefix + "_role"
		w.Exec("CREATE ROLE " + role + " LOGIN REPLICATION")
		t.Cleanup(func() { w.Postgres().DropRole(role) })
		w.As(role)
		w.Commands().MustBeHealthy()
		r := w.Run("")
		r.AwaitState(monitor.Streaming)
		w.Insert("k", "1")
		w.AwaitCaughtUp()
		w.Commands().MustBeHealthy()
		var checks []doctor.Check
		out, _ = world.Walferry(t, "doctor", "--json", "--config", w.ConfigFile("")).Exit(0)
		if err := json.Unmarshal([]byte(out), &checks); err != nil || len(checks) < 8 {
			t.Errorf("%v: %s", err, out)
		}
		r.Drain()
		w.Commands().MustBeHealthy()
	})
}

// patient is a world whose cures are typed as they are printed.
type patient struct {
	*world.World
	pg     *servers.PG
	broker *servers.Broker
}

// asWalferry gives the bridge a role with the rights that the README asks for.
func (p *patient) asWalferry() {
	p.T.Helper()
	role := p.Prefix + "_role"
	p.Exec("CREATE ROLE " + role + " LOGIN REPLICATION")
	p.T.Cleanup(func() { p.Postgres().DropRole(role) })
	p.As(role)
}

// mustCure checks that doctor finds all of what was planted, by texts of what it says, and types what it prints until nothing is wrong.
func (p *patient) mustCure(age time.Duration, found ...string) {
	p.T.Helper()
	problems, all := p.Commands().Doctor(age)
	for _, text := range found {
		if !strings.Contains(all, text) {
			p.T.Errorf("%q is not found:\n%s", text, all)
		}
	}
	for round := 0; len(problems) > 0; round++ {
		if round == 4 {
			p.T.Fatalf("still ill after %d rounds of cures:\n%s", round, all)
		}
		typed := map[string]bool{}
		for _, c := range problems {
			p.T.Logf("%s: %s\n%v", c.Name, c.Found, c.Cure)
			if c.Why == "" || !slices.ContainsFunc(c.Cure, func(s doctor.Step) bool { return s.In != doctor.Nowhere }) {
				p.T.Fatalf("no reason, or nothing to type: %+v", c)
			}
			for _, step := range c.Cure {
				if !typed[step.Text] {
					p.follow(step)
				}
				typed[step.Text] = true
			}
		}
		problems, all = p.Commands().Doctor(age)
	}
}

// follow types a step where it says.
func (p *patient) follow(step doctor.Step) {
	p.T.Helper()
	switch step.In {
	case doctor.Psql:
		p.Exec(step.Text)
		if strings.Contains(step.Text, "then restart Postgres") {
			p.restart()
		}
	case doctor.Shell:
		p.typeInShell(step.Text)
	}
}

// tools are the classes of Kafka's commands.
var tools = map[string]string{
	"kafka-topics.sh":  "org.apache.kafka.tools.TopicCommand",
	"kafka-configs.sh": "kafka.admin.ConfigCommand",
}

// typeInShell lets a shell read a command, and runs what the shell would run.
func (p *patient) typeInShell(line string) {
	p.T.Helper()
	program, _, _ := strings.Cut(line, " ")
	words, err := exec.CommandContext(p.T.Context(), "sh", "-c", `words() { printf '%s\n' "$@"; }; words `+line).Output()
	if err != nil {
		p.T.Fatalf("%s: %v", line, err)
	}
	args := strings.Split(strings.TrimSuffix(string(words), "\n"), "\n")[1:]
	if program != "walferry" {
		if args[0] != "--bootstrap-server" || args[1] != p.Cfg.Kafka.Brokers[0] {
			p.T.Fatalf("%s: not for these brokers", line)
		}
		if output, err := p.broker.Tool(p.T.Context(), tools[program], args[2:]...); err != nil {
			p.T.Fatalf("%s: %v\n%s", line, err, output)
		}
		return
	}
	if args[0] == "run" {
		p.Exec("CHECKPOINT") // from there on a slot can keep less WAL
		args = append(args, "--until-lsn", p.Postgres().WALEnd())
	}
	if args[0] == "repair" { // the answers to its questions
		args = append(args, "--yes", "--backfill")
	}
	world.Walferry(p.T, args...).Exit(0)
}

// restart restarts Postgres, and connects again.
func (p *patient) restart() {
	p.T.Helper()
	_ = p.Conn.Close(p.T.Context())
	if err := p.pg.Restart(p.T.Context()); err != nil {
		p.T.Fatal(err)
	}
	var err error
	if p.Conn, err = pgx.Connect(p.T.Context(), p.pg.DSN(p.Prefix)); err != nil {
		p.T.Fatal(err)
	}
}

// TestDoctorFindsAndCuresPostgres plants faults, one after another.
func TestDoctorFindsAndCuresPostgres(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{
		"wal_level": "replica", "max_replication_slots": "4", "max_wal_senders": "4", "max_wal_size": "32MB", "min_wal_size": "32MB", "max_prepared_transactions": "5",
	}})
	ill := func(t *testing.T, edit func(*config.Config)) *patient {
		return &patient{World: world.Bare(t, pg.DSN("postgres"), "", edit), pg: pg}
	}
	t.Run("before init", func(t *testing.T) {
		p := ill(t, nil)
		for i := range 4 {
			p.Exec("SELECT pg_create_physical_replication_slot($1)", fmt.Sprintf("full%d", i))
		}
		p.mustCure(0, "server: wal_level is replica", `publication "walferry" does not exist`, "the slot does not exist", "free slots: all 4")
		for i := range 4 {
			p.Exec("SELECT pg_drop_replication_slot($1)", fmt.Sprintf("full%d", i))
		}
	})
	for _, test := range []struct {
		name  string
		plant func(p *patient)
		found []string
	}{
		{"role", func(p *patient) {
			p.Exec("ALTER ROLE " + p.Prefix + "_role NOREPLICATION CONNECTION LIMIT 3")
		}, []string{"permission denied to start WAL sender", "connection limit: "}},
		{"every table", func(p *patient) {
			p.Exec("CREATE TABLE second (LIKE outbox); CREATE UNLOGGED TABLE third (LIKE outbox); ALTER PUBLICATION walferry SET TABLE outbox (id, type)")
			for _, name := range []string{"second", "third"} {
				o := p.Cfg.Databases[0].Outbox[0]
				o.Table = "public." + name
				p.Cfg.Databases[0].Outbox = append(p.Cfg.Databases[0].Outbox, o)
			}
		}, []string{`leaves out column "aggregatetype"`, `does not contain table "public"."second"`, `"public"."third" is unlogged`}},
		{"synchronous standby", func(p *patient) {
			p.Exec("ALTER SYSTEM SET synchronous_standby_names = '*'")
			p.Exec("SELECT pg_reload_conf()")
		}, []string{"synchronous_standby_names: is *"}},
		{"standby is down", func(p *patient) {
			p.Exec("SELECT pg_create_physical_replication_slot('down')")
			p.T.Cleanup(func() { p.Postgres().DropSlot("down") })
			p.Exec("ALTER SYSTEM SET synchronized_standby_slots = 'down'")
			p.Exec("SELECT pg_reload_conf()")
		}, []string{"synchronized_standby_slots: no standby uses down"}},
		{"limits of the slot", func(p *patient) {
			p.Exec("ALTER SYSTEM SET max_slot_wal_keep_size = '100MB'")
			p.Exec("ALTER SYSTEM SET idle_replication_slot_timeout = '1d'")
			p.Exec("SELECT pg_reload_conf()")
			for range 4 {
				p.Insert("k", "1")
				p.Exec("SELECT pg_switch_wal()")
			}
		}, []string{"no walferry reads it", "warning max_slot_wal_keep_size: ", "note idle_replication_slot_timeout: "}},
		{"slot was dropped", func(p *patient) {
			p.Insert("k", "1")
			p.Postgres().DropSlot(p.Prefix)
		}, []string{"the slot does not exist any more"}},
		{"no checkpoint", func(p *patient) { p.Cfg.Checkpoint.Topic = p.Prefix + ".checkpoints" }, []string{"has no checkpoint"}},
		{"no checkpoint of a slot in use", func(p *patient) {
			p.Insert("k", "1")
			p.DrainAll()
			p.Cfg.Checkpoint.Topic = p.Prefix + ".checkpoints"
		}, []string{"has no checkpoint"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			p := ill(t, nil)
			p.Setup()
			p.asWalferry()
			test.plant(p)
			p.mustCure(0, test.found...)
		})
	}
	t.Run("a slot of somebody else", func(t *testing.T) {
		p := ill(t, nil)
		p.Setup()
		p.Exec("SELECT pg_create_physical_replication_slot($1, true)", p.Prefix+"_retain")
		defer p.Postgres().DropSlot(p.Prefix + "_retain")
		p.Commands().MustBeHealthy()
	})
	t.Run("Amazon RDS", func(t *testing.T) {
		p := ill(t, nil)
		p.Setup()
		p.asWalferry()
		p.Exec("CREATE ROLE rds_replication")
		defer p.Exec("DROP ROLE rds_replication")
		p.Exec("ALTER ROLE " + p.Prefix + "_role NOREPLICATION")
		if _, all := p.Commands().Doctor(0); !strings.Contains(all, "GRANT rds_replication TO \""+p.Prefix+"_role\";") {
			t.Error(all)
		}
	})
	t.Run("the wildcard with a standby", func(t *testing.T) {
		p := ill(t, nil)
		p.Setup()
		p.asWalferry()
		standby, err := pgconn.Connect(t.Context(), pg.DSN("postgres")+"&replication=true&application_name=standby1")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = standby.Close(context.Background()) }()
		p.Exec("ALTER SYSTEM SET synchronous_standby_names = 'FIRST 1 (*)'")
		p.Exec("SELECT pg_reload_conf()")
		world.Await(t, "the setting", func() error {
			if got := p.Query("SHOW synchronous_standby_names"); got != "FIRST 1 (*)" {
				return errors.New(got)
			}
			return nil
		})
		p.Commands().MustBeHealthy()
		p.Exec("ALTER SYSTEM RESET synchronous_standby_names")
		p.Exec("SELECT pg_reload_conf()")
	})
	t.Run("old transactions", func(t *testing.T) {
		p := ill(t, nil)
		p.Setup()
		other, err := pgx.Connect(t.Context(), pg.DSN("postgres"))
		if err != nil {
			t.Fatal(err)
		}
		defer other.Close(context.Background())
		if _, err := other.Exec(t.Context(), "BEGIN; SELECT pg_current_xact_id()"); err != nil {
			t.Fatal(err)
		}
		p.Exec("BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'it''s lost'")
		p.mustCure(time.Microsecond, "warning open transaction: ", `prepared transaction: "it's lost"`)
	})
}

// A connection that pg_hba.conf rejects is cured by the line that is printed.
func TestDoctorPrintsTheLineOfPgHBA(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, servers.NewestPostgres, servers.PostgresOptions{})
	w := world.Bare(t, pg.DSN("postgres"), "", nil)
	w.Exec("CREATE ROLE stranger LOGIN REPLICATION")
	w.Exec("COPY (SELECT 'host all postgres all trust') TO PROGRAM 'cat > pg_hba.conf'")
	w.Exec("SELECT pg_reload_conf()")
	w.As("stranger")
	var problems []doctor.Check
	world.Await(t, "pg_hba.conf to be read", func() error {
		if problems, _ = w.Commands().Doctor(0); len(problems) == 0 || problems[0].Name != "connection" {
			return fmt.Errorf("%+v", problems)
		}
		return nil
	})
	_, line, _ := strings.Cut(problems[0].Cure[0].Text, ": ")
	line = strings.Replace(line, "scram-sha-256", "trust", 1) // the role has no password
	w.Exec("COPY (SELECT $walferry$" + line + "$walferry$) TO PROGRAM 'cat >> pg_hba.conf'")
	w.Exec(problems[0].Cure[1].Text)
	world.Await(t, "the connection to work", func() error {
		if problems, _ = w.Commands().Doctor(0); slices.ContainsFunc(problems, func(c doctor.Check) bool { return c.Name == "connection" }) {
			return fmt.Errorf("%+v", problems)
		}
		return nil
	})
}
