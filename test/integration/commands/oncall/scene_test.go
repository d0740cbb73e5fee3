package oncall

import (
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// limit is max_slot_wal_keep_size in MiB. 57 MiB are 89 % of it.
const limit = 64

// secret is the payload of events, and the password of walferry's role.
const secret = "s3cret-on-call"

// scene is a deployment with a Postgres of its own, and a role without any right that it does not need. Its database is always called
// shop in the configuration, as with staging and production.
type scene struct {
	*site.Site
	pg    *servers.PG
	polls bool
}

// options are what a scene may have beside the defaults.
type options struct {
	pg       *servers.PG
	brokers  []string
	sink     string // the keys of another broker than Kafka
	database string // more keys of the database
	table    string // more keys of the table

	stateInPostgres, polls bool
}

// limited starts a server whose slots have a limit. Its WAL has small segments, so that little has to be written.
func limited(t *testing.T) *servers.PG {
	t.Helper()
	return site.Postgres(t, servers.PostgresOptions{InitArgs: []string{"--wal-segsize=1"}, Settings: map[string]string{
		"max_slot_wal_keep_size": fmt.Sprint(limit, "MB"), "max_prepared_transactions": "2", "shared_buffers": "16MB",
		"checkpoint_timeout": "1h", "max_wal_size": "1GB",
	}})
}

func newScene(t *testing.T, o options) *scene {
	t.Helper()
	if o.pg == nil {
		o.pg = limited(t)
	}
	if o.brokers == nil && o.sink == "" {
		o.brokers = site.Kafka(t)
	}
	s := &scene{site.On(t, o.pg), o.pg, o.polls}
	source, state := "slot: $NAME, publication: p", "checkpoint: {topic: $NAME.checkpoints}"
	letters := ", dead_letter_topic: $NAME.dead"
	if o.polls {
		source = "source: poll"
	}
	if o.stateInPostgres {
		state, letters = "state: {store: postgres}", ""
	}
	rest := fmt.Sprintf("kafka: {brokers: [%s]%s}\n%s", strings.Join(o.brokers, ", "), letters, state)
	if o.sink != "" {
		rest = o.sink
	}
	s.Configure(fmt.Sprintf(`
databases:
  - {name: shop, dsn: '%s', password: %s, %s, outbox: [{table: outbox, topic: '$NAME.{aggregatetype}', %s}], %s}
%s`, s.DSNOf(s.Name), secret, source, o.table, o.database, rest))
	s.Do(0, "init --admin-dsn "+s.DSN)
	s.Exec("CREATE TABLE other (n int); GRANT SELECT ON outbox TO " + s.Name)
	t.Cleanup(func() {
		if strings.Contains(s.Said(), secret) {
			t.Error("walferry has printed a payload or the password")
		}
	})
	return s
}

// edit changes the configuration file.
func (s *scene) edit(before, after string) {
	s.T.Helper()
	text, err := os.ReadFile(s.Path)
	s.Check(err)
	s.Check(os.WriteFile(s.Path, []byte(strings.Replace(string(text), before, after, 1)), 0o600))
}

// lead starts the instance that publishes.
func (s *scene) lead() *site.Process {
	s.T.Helper()
	p := s.Run()
	p.AwaitState("streaming")
	s.write("order")
	if !s.polls {
		s.CaughtUp()
	}
	return p
}

// write inserts an event of an aggregate type. One with a space can never be published.
func (s *scene) write(aggregate string) {
	s.T.Helper()
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ($1, 'k', 'placed', $2)", aggregate, `"`+secret+`"`)
}

// begin leaves a transaction of the application "report" open, and returns its connection and pid.
func (s *scene) begin() (*pgx.Conn, string) {
	s.T.Helper()
	conn := s.Connect()
	_, err := conn.Exec(s.T.Context(), "SET application_name = report; BEGIN; INSERT INTO other VALUES (1)")
	s.Check(err)
	return conn, fmt.Sprint(conn.PgConn().PID())
}

// fill writes WAL until the slot keeps so many MiB.
func (s *scene) fill(mib int) {
	s.T.Helper()
	conn := s.Connect()
	for {
		var missing int
		s.Check(conn.QueryRow(s.T.Context(), "SELECT $2::bigint - (pg_current_wal_lsn() - restart_lsn)::bigint FROM pg_replication_slots WHERE slot_name = $1",
			s.Name, mib<<20).Scan(&missing))
		if missing <= 0 {
			return
		}
		statement := "INSERT INTO other VALUES (2); SELECT pg_switch_wal()"
		if missing < 2<<20 {
			statement = "SELECT pg_logical_emit_message(true, 'filler', repeat('x', 50000))"
		}
		_, err := conn.Exec(s.T.Context(), statement)
		s.Check(err)
	}
}

// lose makes Postgres invalidate the slot. A transaction must hold it back.
func (s *scene) lose() {
	s.T.Helper()
	s.fill(limit + 8)
	s.Exec("CHECKPOINT")
	s.AwaitQuery("lost", "SELECT wal_status FROM pg_replication_slots WHERE slot_name = $1", s.Name)
}

// walsender returns the pid of the slot's holder.
func (s *scene) walsender() int {
	s.T.Helper()
	pid, err := strconv.Atoi(s.Query("SELECT active_pid FROM pg_replication_slots WHERE slot_name = $1", s.Name))
	s.Check(err)
	return pid
}

// ask runs a command that finds p at admin.listen.
func (s *scene) ask(p *site.Process, code int, line string, parts ...string) {
	s.T.Helper()
	s.Env = []string{"SITE_ADMIN=" + p.Admin}
	defer func() { s.Env = nil }()
	s.Do(code, line, parts...)
}

// statusOf returns the status of a process, which is zero if it does not answer.
func statusOf(p *site.Process) monitor.Status {
	var all []monitor.Status
	if _, body := p.Get("/status"); json.Unmarshal([]byte(body), &all) != nil || len(all) == 0 {
		return monitor.Status{}
	}
	return all[0]
}

// awaitText waits until a page of the admin server has all parts.
func awaitText(t *testing.T, p *site.Process, path string, parts ...string) {
	t.Helper()
	site.Await(t, path, func() error {
		_, body := p.Get(path)
		if strings.Contains(body, secret) {
			t.Fatalf("%s shows a payload or the password", path)
		}
		for _, part := range parts {
			if !strings.Contains(body, part) {
				return fmt.Errorf("no %q in %.3000s", part, body)
			}
		}
		return nil
	})
}
