//go:build pooler

package repair

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// pastIdleTimeout is longer than HAProxy lets a connection be idle.
const pastIdleTimeout = 40 * time.Second

// behindHAProxy puts HAProxy before the present address.
func (s *shop) behindHAProxy() {
	program, err := exec.LookPath("haproxy")
	if err != nil {
		s.T.Fatalf("%v (hint: make test-all PART=poolers)", err)
	}
	addr := servers.HeldAddr(s.T)
	file := filepath.Join(s.Dir, "haproxy.cfg")
	s.Check(os.WriteFile(file, fmt.Appendf(nil, `global
  maxconn 100
listen postgres
  mode tcp
  timeout connect 10s
  timeout client 30s
  timeout server 30s
  bind %s
  server only %s
`, addr, s.addr), 0o600))
	site.Launch(s.T, exec.Command(program, "-db", "-f", file), io.Discard)
	site.Await(s.T, "HAProxy", func() error {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	s.addr = addr
}

// slowDown makes the webhook take a second for each request, until the idle timeout has passed since the first.
func (s *shop) slowDown() {
	began := sync.OnceValue(time.Now)
	s.Broker.(*brokers.Endpoint).SetJudge(func(http.ResponseWriter, *http.Request, []receiver.Event) int {
		if time.Since(began()) < pastIdleTimeout {
			<-time.After(time.Second)
		}
		return http.StatusOK
	})
}

// insertRows returns a statement that writes rows of one key, each with so many bytes of padding.
func insertRows(table string, rows, padding int) string {
	return fmt.Sprintf(`INSERT INTO %s (n, aggregatetype, aggregateid, payload)
		SELECT 1000 + i, 'order', 'f', to_json('f' || i || repeat(' ', %d)) FROM generate_series(1, %d) i`, table, padding, rows)
}

func (s *shop) expectOnce(rows int) {
	s.T.Helper()
	got := s.delivered()
	for i := 1; i <= rows; i++ {
		if n := got[fmt.Sprint("f", i)]; n != 1 {
			s.T.Fatalf("f%d was delivered %d times", i, n)
		}
	}
}

func TestCommandsOutlastAnIdleTimeout(t *testing.T) {
	t.Parallel()
	const rows = 50
	backfill := func(rows, padding int) func(*shop) {
		return func(s *shop) {
			s.behindHAProxy()
			s.configure()
			s.Exec(insertRows("outbox", rows, padding))
			s.slowDown()
			s.Do(0, "init --backfill")
			s.expectOnce(rows)
		}
	}
	polledReplay := func(s *shop) {
		s.Source = site.Marking
		s.role = "postgres"
		s.behindHAProxy()
		s.configure()
		s.Do(0, "init")
		s.Exec(insertRows("outbox", rows, 0) + "; UPDATE outbox SET status = 'published'")
		if got := strings.Count(s.Do(0, "replay --from-table --to stdout --rate 1"), "\n"); got != rows {
			s.T.Errorf("got %d rows, want %d", got, rows)
		}
	}
	var all sync.WaitGroup // they wait most of the time
	defer all.Wait()
	for name, run := range map[string]func(*shop){
		"a backfill":                            backfill(rows, 0),
		"a backfill that fills the TCP buffers": backfill(1000, 30_000),
		"a replay whose output is blocked": func(s *shop) {
			s.behindHAProxy()
			s.configure()
			s.Do(0, "init")
			s.Exec(insertRows("outbox", 600, 100_000))
			r, w, err := os.Pipe()
			s.Check(err)
			defer r.Close()
			p := s.launch("replay --from-table --to stdout", nil, w)
			s.Check(w.Close())
			<-time.After(2 * pastIdleTimeout) // HAProxy first fills its own socket
			_, err = io.Copy(io.Discard, r)
			s.Check(err)
			p.Exit(0)
		},
		"a replay through Pgpool-II": func(s *shop) {
			standby, err := s.pg.Standby(s.T.Context(), servers.StandbyOptions{Slot: "standby"})
			s.Check(err)
			s.T.Cleanup(func() { _ = standby.Close() })
			pooler, err := servers.Pgpool(s.T.Context(), s.pg, standby)
			s.Check(err)
			s.T.Cleanup(func() { _ = pooler.Close() })
			s.addr = pooler.Addr()
			polledReplay(s)
		},
		"an unattended recovery": func(s *shop) {
			s.behindHAProxy()
			s.loseSlot()
			s.Exec(insertRows("outbox", rows, 0))
			s.slowDown()
			s.stream("--recover")
			s.bridge.AwaitOutput("recovering: rows published")
			s.expectOnce(rows)
		},
		"a repair beside the bridge": func(s *shop) {
			s.keys.Database = "audit: true" // the repair corrects the totals at its end
			s.behindHAProxy()
			s.start()
			s.Exec("SET ROLE guest; CREATE TABLE late (LIKE outbox INCLUDING ALL);" + insertRows("late", rows, 0) + "; UPDATE late SET n = n + 1000000")
			s.Exec("ALTER TABLE outbox ATTACH PARTITION late DEFAULT")
			s.slowDown()
			s.Do(0, "repair --yes")
			s.expectOnce(rows)
		},
		"a replay through PgBouncer": func(s *shop) {
			pooler, err := servers.PgBouncer(s.T.Context(), s.pg, "pool_mode = transaction", "client_idle_timeout = 30", "idle_transaction_timeout = 30")
			s.Check(err)
			s.T.Cleanup(func() { _ = pooler.Close() })
			s.addr = pooler.Addr()
			polledReplay(s)
		},
	} {
		all.Go(func() { t.Run(name, func(t *testing.T) { run(newShop(t, brokers.Webhook)) }) })
	}
}

func TestANewSlotWaitsLongerThanAnIdleTimeout(t *testing.T) {
	t.Parallel()
	const rows = 3
	for _, version := range []string{servers.PostgresVersions()[0], servers.NewestPostgres} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			s := newShopOn(t, version, brokers.Webhook)
			s.Exec("ALTER ROLE guest SET wal_sender_timeout = '1s'")
			s.behindHAProxy()
			s.configure()
			s.Exec(insertRows("outbox", rows, 0))
			conn := s.Connect()
			_, err := conn.Exec(s.T.Context(), "BEGIN; SELECT pg_current_xact_id()")
			s.Check(err)
			p := s.Start("init", "--backfill")
			s.AwaitQuery("1", "SELECT count(*) FROM pg_locks WHERE now() - waitstart > $1", pastIdleTimeout)
			s.Check(conn.Close(s.T.Context()))
			p.Exit(0)
			s.expectOnce(rows)
		})
	}
}
