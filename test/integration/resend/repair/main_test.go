// Package repair tests what commands that read outbox rows do to the application, and what a repair says about a gap.
package repair

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// shop is a deployment with a partitioned outbox. Its role is no superuser, and may signal no backend. It has a server
// of its own, because a new slot waits for the transactions of all databases.
type shop struct {
	*site.Deployment
	pg     *servers.PG
	addr   string // at which walferry reaches Postgres
	role   string
	keys   site.Keys
	bridge *site.Process
}

func newShop(t *testing.T, broker func(*site.Site) site.Broker) *shop {
	return newShopOn(t, servers.NewestPostgres, broker)
}

func newShopOn(t *testing.T, version string, broker func(*site.Site) site.Broker) *shop {
	pg := site.PostgresOf(t, version, servers.PostgresOptions{InitArgs: []string{"--encoding=WIN1252"}}) // it can have a row that cannot be sent
	at := site.On(t, pg)
	at.Exec(`CREATE ROLE guest LOGIN REPLICATION; ALTER DATABASE ` + at.Name + ` OWNER TO guest;
		REVOKE EXECUTE ON FUNCTION pg_terminate_backend, pg_cancel_backend FROM PUBLIC;
		SET ROLE guest;
		CREATE TABLE outbox (id uuid NOT NULL DEFAULT overlay(gen_random_uuid()::text PLACING '01900000-0000-7' FROM 1)::uuid, -- an old UUIDv7
			n bigserial PRIMARY KEY, aggregatetype text NOT NULL,
			aggregateid text NOT NULL, type text, payload json, status text NOT NULL DEFAULT 'pending') PARTITION BY RANGE (n);
		CREATE TABLE part PARTITION OF outbox FOR VALUES FROM (0) TO (1000000)`)
	return &shop{
		Deployment: &site.Deployment{Site: at, Source: site.WAL, Broker: broker(at)},
		role:       "guest",
		pg:         pg,
		addr:       fmt.Sprint("127.0.0.1:", pg.Port()),
	}
}

func (s *shop) ownDSN() string {
	return "postgres://" + s.role + "@" + s.addr + "/" + s.Name + "?sslmode=disable"
}

func (s *shop) configure() {
	superuser := s.DSN
	s.DSN = s.ownDSN()
	s.Use(s.keys, site.Keys{Table: "order_column: n"})
	s.DSN = superuser
}

// start sets the deployment up, and lets a bridge deliver the event a1.
func (s *shop) start() {
	s.configure()
	s.Do(0, "init")
	s.Broker.Listen()
	s.stream()
	s.Write("a1")
	s.Expect("a1")
	if !s.Source.Polls {
		s.CaughtUp()
	}
}

func (s *shop) stream(args ...string) {
	s.bridge = s.Run(args...)
	s.bridge.AwaitState("streaming")
}

func (s *shop) stop() {
	s.bridge.Stop()
	s.bridge = nil
	s.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active")
}

// loseSlot starts a deployment, and drops its slot before that has sent the event b1.
func (s *shop) loseSlot() {
	s.start()
	s.stop()
	s.Write("b1")
	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
}

// missRow starts a deployment, and attaches a partition with the event b1, which the slot does not send.
func (s *shop) missRow() {
	s.start()
	s.Exec(s.stage("b1", -1))
}

// stage creates a table with one event, and returns the statement that attaches it.
func (s *shop) stage(text string, n int) (attach string) {
	s.Exec(fmt.Sprintf(`SET ROLE guest; CREATE TABLE %s (LIKE outbox INCLUDING ALL);
		INSERT INTO %[1]s (n, aggregatetype, aggregateid, payload) VALUES (%d, 'order', '%.1[1]s', '"%[1]s"')`, text, n))
	return fmt.Sprintf("ALTER TABLE outbox ATTACH PARTITION %s FOR VALUES FROM (%d) TO (%d)", text, n, n+1)
}

// launch starts a command with another standard input or output.
func (s *shop) launch(line string, stdin io.Reader, stdout io.Writer) *site.Process {
	cmd := exec.Command(site.Binary(s.T), strings.Fields(line)...)
	cmd.Env = append(cmd.Environ(), "SITE_ADMIN=127.0.0.1:0", "WALFERRY_CONFIG="+s.Path)
	cmd.Stdin = stdin
	cmd.Stdout = stdout
	return site.Launch(s.T, cmd, io.Discard)
}

// delivered returns how often consumers have got each event.
func (s *shop) delivered() map[string]int {
	counts := map[string]int{}
	for _, m := range s.Broker.Messages() {
		if m.Topic == s.Topic() {
			counts[m.Text()]++
		}
	}
	return counts
}

// await waits until consumers have each of the events at least once.
func (s *shop) await(texts string) {
	s.T.Helper()
	site.Await(s.T, "the events "+texts, func() error {
		got := s.delivered()
		for text := range strings.FieldsSeq(texts) {
			if got[text] == 0 {
				return fmt.Errorf("got %v", got)
			}
		}
		return nil
	})
}
