package integration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/doctor"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// A healthy pair gets no warning: after init, while a bridge runs, and for a role that has only what it needs. Before init, the
// printed cure is init.
func TestDoctorOfAHealthyPair(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := bareWorld(t, admin, "", nil)
		w.cfg.Checkpoint.Topic = w.prefix + ".checkpoints"
		file := w.configFile("")
		out, _ := walferry(t, "doctor", "--config", file).exit(1)
		if !strings.Contains(out, " walferry init --config "+file+"\n") {
			t.Errorf("before init: %s", out)
		}
		if n := w.query("SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = $1", w.prefix); n != "0" {
			t.Error("doctor has created a slot")
		}
		w.setup()
		role := w.prefix + "_role"
		w.exec("CREATE ROLE " + role + " LOGIN REPLICATION")
		t.Cleanup(func() { w.dropRole(role) })
		w.as(role)
		w.mustBeHealthy()
		r := w.run("")
		r.awaitState(bridge.Streaming)
		w.insert("k", "1")
		w.awaitCaughtUp()
		w.mustBeHealthy()
		var checks []doctor.Check
		out, _ = walferry(t, "doctor", "--json", "--config", w.configFile("")).exit(0)
		if err := json.Unmarshal([]byte(out), &checks); err != nil || len(checks) < 8 {
			t.Errorf("%v: %s", err, out)
		}
		r.drain()
		w.mustBeHealthy()
	})
}

// doctor returns what `walferry doctor` finds: the errors and warnings, and everything as text.
func (w *world) doctor(age time.Duration) (problems []doctor.Check, all string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), patience)
	defer cancel()
	for _, c := range doctor.Run(ctx, doctor.Options{Config: w.cfg, Databases: w.cfg.Databases, File: w.configFile(""), TransactionAge: age}) {
		all += fmt.Sprintf("%s %s: %s\n\t%s %v\n", c.Status, c.Name, c.Found, c.Why, c.Cure)
		if c.Status == doctor.Failure || c.Status == doctor.Warning {
			problems = append(problems, c)
		}
	}
	return problems, all
}

func (w *world) mustBeHealthy() {
	w.t.Helper()
	problems, all := w.doctor(0)
	if len(problems) > 0 {
		w.t.Errorf("%d problems of a healthy pair:\n%s", len(problems), all)
	}
	topics := regexp.MustCompile(`(\d+) of (\d+) are as they must be`).FindStringSubmatch(all)
	if topics != nil && topics[1] != topics[2] {
		w.t.Errorf("some topics of a healthy pair are not as they must be:\n%s", all)
	}
}

// patient is a world whose cures are typed as they are printed.
type patient struct {
	*world
	pg     *servers.PG
	broker *servers.Broker
}

// asWalferry gives the bridge a role with the rights that the README asks for.
func (p *patient) asWalferry() {
	p.t.Helper()
	role := p.prefix + "_role"
	p.exec("CREATE ROLE " + role + " LOGIN REPLICATION")
	p.t.Cleanup(func() { p.dropRole(role) })
	p.as(role)
}

// mustCure checks that doctor finds all of what was planted, by texts of what it says, and types what it prints until nothing is wrong.
func (p *patient) mustCure(age time.Duration, found ...string) {
	p.t.Helper()
	problems, all := p.doctor(age)
	for _, text := range found {
		if !strings.Contains(all, text) {
			p.t.Errorf("%q is not found:\n%s", text, all)
		}
	}
	for round := 0; len(problems) > 0; round++ {
		if round == 4 {
			p.t.Fatalf("still ill after %d rounds of cures:\n%s", round, all)
		}
		typed := map[string]bool{}
		for _, c := range problems {
			p.t.Logf("%s: %s\n%v", c.Name, c.Found, c.Cure)
			if c.Why == "" || !slices.ContainsFunc(c.Cure, func(s doctor.Step) bool { return s.In != doctor.Nowhere }) {
				p.t.Fatalf("no reason, or nothing to type: %+v", c)
			}
			for _, step := range c.Cure {
				if !typed[step.Text] {
					p.follow(step)
				}
				typed[step.Text] = true
			}
		}
		problems, all = p.doctor(age)
	}
}

// follow types a step where it says.
func (p *patient) follow(step doctor.Step) {
	p.t.Helper()
	switch step.In {
	case doctor.Psql:
		p.exec(step.Text)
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
	p.t.Helper()
	program, _, _ := strings.Cut(line, " ")
	words, err := exec.CommandContext(p.t.Context(), "sh", "-c", `words() { printf '%s\n' "$@"; }; words `+line).Output()
	if err != nil {
		p.t.Fatalf("%s: %v", line, err)
	}
	args := strings.Split(strings.TrimSuffix(string(words), "\n"), "\n")[1:]
	if program != "walferry" {
		if args[0] != "--bootstrap-server" || args[1] != p.cfg.Kafka.Brokers[0] {
			p.t.Fatalf("%s: not for these brokers", line)
		}
		if output, err := p.broker.Tool(p.t.Context(), tools[program], args[2:]...); err != nil {
			p.t.Fatalf("%s: %v\n%s", line, err, output)
		}
		return
	}
	if args[0] == "run" {
		p.exec("CHECKPOINT") // from there on a slot can keep less WAL
		args = append(args, "--until-lsn", p.walEnd())
	}
	walferry(p.t, args...).exit(0)
}

// restart restarts Postgres, and connects again.
func (p *patient) restart() {
	p.t.Helper()
	_ = p.conn.Close(p.t.Context())
	if err := p.pg.Restart(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}
	var err error
	if p.conn, err = pgx.Connect(p.t.Context(), p.pg.DSN(p.prefix)); err != nil {
		p.t.Fatal(err)
	}
}

// TestDoctorFindsAndCuresPostgres plants faults, one after another.
func TestDoctorFindsAndCuresPostgres(t *testing.T) {
	pg := ownPostgres(t, "18", servers.PostgresOptions{Settings: map[string]string{
		"wal_level": "replica", "max_replication_slots": "4", "max_wal_senders": "4", "max_wal_size": "32MB", "min_wal_size": "32MB", "max_prepared_transactions": "5",
	}})
	ill := func(t *testing.T, edit func(*config.Config)) *patient {
		return &patient{world: bareWorld(t, pg.DSN("postgres"), "", edit), pg: pg}
	}
	t.Run("before init", func(t *testing.T) {
		p := ill(t, nil)
		for i := range 4 {
			p.exec("SELECT pg_create_physical_replication_slot($1)", fmt.Sprintf("full%d", i))
		}
		p.mustCure(0, "server: wal_level is replica", `publication "walferry" does not exist`, "the slot does not exist", "free slots: all 4")
		for i := range 4 {
			p.exec("SELECT pg_drop_replication_slot($1)", fmt.Sprintf("full%d", i))
		}
	})
	for _, test := range []struct {
		name  string
		plant func(p *patient)
		found []string
	}{
		{"role", func(p *patient) {
			p.exec("ALTER ROLE " + p.prefix + "_role NOREPLICATION CONNECTION LIMIT 3")
		}, []string{"permission denied to start WAL sender", "connection limit: "}},
		{"every table", func(p *patient) {
			p.exec("CREATE TABLE second (LIKE outbox); CREATE UNLOGGED TABLE third (LIKE outbox); ALTER PUBLICATION walferry SET TABLE outbox (id, type)")
			for _, name := range []string{"second", "third"} {
				o := p.cfg.Databases[0].Outbox[0]
				o.Table = "public." + name
				p.cfg.Databases[0].Outbox = append(p.cfg.Databases[0].Outbox, o)
			}
		}, []string{`leaves out column "aggregatetype"`, `does not contain table "public"."second"`, `"public"."third" is unlogged`}},
		{"synchronous standby", func(p *patient) {
			p.exec("ALTER SYSTEM SET synchronous_standby_names = '*'")
			p.exec("SELECT pg_reload_conf()")
		}, []string{"synchronous_standby_names: is *"}},
		{"standby is down", func(p *patient) {
			p.exec("SELECT pg_create_physical_replication_slot('down')")
			p.t.Cleanup(func() { p.dropSlot("down") })
			p.exec("ALTER SYSTEM SET synchronized_standby_slots = 'down'")
			p.exec("SELECT pg_reload_conf()")
		}, []string{"synchronized_standby_slots: no standby uses down"}},
		{"limits of the slot", func(p *patient) {
			p.exec("ALTER SYSTEM SET max_slot_wal_keep_size = '100MB'")
			p.exec("ALTER SYSTEM SET idle_replication_slot_timeout = '1d'")
			p.exec("SELECT pg_reload_conf()")
			for range 4 {
				p.insert("k", "1")
				p.exec("SELECT pg_switch_wal()")
			}
		}, []string{"no walferry reads it", "warning max_slot_wal_keep_size: ", "note idle_replication_slot_timeout: "}},
		{"slot was dropped", func(p *patient) {
			p.insert("k", "1")
			p.dropSlot(p.prefix)
		}, []string{"the slot does not exist any more"}},
		{"no checkpoint", func(p *patient) { p.cfg.Checkpoint.Topic = p.prefix + ".checkpoints" }, []string{"has no checkpoint"}},
		{"no checkpoint of a slot in use", func(p *patient) {
			p.insert("k", "1")
			p.drainAll()
			p.cfg.Checkpoint.Topic = p.prefix + ".checkpoints"
		}, []string{"has no checkpoint"}},
		{"retention slot is left", func(p *patient) {
			p.exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", p.prefix+"_retain")
		}, []string{"retention slot: retain is off"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			p := ill(t, nil)
			p.setup()
			p.asWalferry()
			test.plant(p)
			p.mustCure(0, test.found...)
		})
	}
	t.Run("a slot of somebody else", func(t *testing.T) {
		p := ill(t, nil)
		p.setup()
		p.exec("SELECT pg_create_physical_replication_slot($1, true)", p.prefix+"_retain")
		defer p.dropSlot(p.prefix + "_retain")
		p.mustBeHealthy()
	})
	t.Run("Amazon RDS", func(t *testing.T) {
		p := ill(t, nil)
		p.setup()
		p.asWalferry()
		p.exec("CREATE ROLE rds_replication")
		defer p.exec("DROP ROLE rds_replication")
		p.exec("ALTER ROLE " + p.prefix + "_role NOREPLICATION")
		if _, all := p.doctor(0); !strings.Contains(all, "GRANT rds_replication TO \""+p.prefix+"_role\";") {
			t.Error(all)
		}
	})
	t.Run("a standby takes the place of walferry", func(t *testing.T) {
		p := ill(t, nil)
		p.setup()
		p.asWalferry()
		standby, err := pgconn.Connect(t.Context(), pg.DSN("postgres")+"&replication=true&application_name=standby1")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = standby.Close(context.Background()) }()
		p.exec("ALTER SYSTEM SET synchronous_standby_names = 'FIRST 1 (*)'")
		p.exec("SELECT pg_reload_conf()")
		await(t, "the setting", func() error {
			if got := p.query("SHOW synchronous_standby_names"); got != "FIRST 1 (*)" {
				return errors.New(got)
			}
			return nil
		})
		p.mustCure(0, "synchronous_standby_names: is FIRST 1 (*)")
		if got, want := p.query("SHOW synchronous_standby_names"), "FIRST 1 (standby1)"; got != want {
			t.Errorf("synchronous_standby_names is %s, want %s", got, want)
		}
		p.exec("ALTER SYSTEM RESET synchronous_standby_names")
		p.exec("SELECT pg_reload_conf()")
	})
	t.Run("old transactions", func(t *testing.T) {
		p := ill(t, nil)
		p.setup()
		other, err := pgx.Connect(t.Context(), pg.DSN("postgres"))
		if err != nil {
			t.Fatal(err)
		}
		defer other.Close(context.Background())
		if _, err := other.Exec(t.Context(), "BEGIN; SELECT pg_current_xact_id()"); err != nil {
			t.Fatal(err)
		}
		p.exec("BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'it''s lost'")
		p.mustCure(time.Microsecond, "warning open transaction: ", `prepared transaction: "it's lost"`)
	})
}

// A connection that pg_hba.conf rejects is cured by the line that is printed.
func TestDoctorPrintsTheLineOfPgHBA(t *testing.T) {
	pg := ownPostgres(t, "18", servers.PostgresOptions{})
	w := bareWorld(t, pg.DSN("postgres"), "", nil)
	w.exec("CREATE ROLE stranger LOGIN REPLICATION")
	w.exec("COPY (SELECT 'host all postgres all trust') TO PROGRAM 'cat > pg_hba.conf'")
	w.exec("SELECT pg_reload_conf()")
	w.as("stranger")
	var problems []doctor.Check
	await(t, "pg_hba.conf to be read", func() error {
		if problems, _ = w.doctor(0); len(problems) == 0 || problems[0].Name != "connection" {
			return fmt.Errorf("%+v", problems)
		}
		return nil
	})
	_, line, _ := strings.Cut(problems[0].Cure[0].Text, ": ")
	line = strings.Replace(line, "scram-sha-256", "trust", 1) // the role has no password
	w.exec("COPY (SELECT $walferry$" + line + "$walferry$) TO PROGRAM 'cat >> pg_hba.conf'")
	w.exec(problems[0].Cure[1].Text)
	await(t, "the connection to work", func() error {
		if problems, _ = w.doctor(0); slices.ContainsFunc(problems, func(c doctor.Check) bool { return c.Name == "connection" }) {
			return fmt.Errorf("%+v", problems)
		}
		return nil
	})
}
