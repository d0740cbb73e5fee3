package repair

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	addColumn    = "ALTER TABLE outbox ADD x int"
	addPartition = "SET ROLE guest; CREATE TABLE later PARTITION OF outbox FOR VALUES FROM (1000000) TO (2000000)"
	smallBuffer  = "max_record: 64KiB, max_buffered: 1MiB"
	gaveWay      = "writes can continue"

	outboxLocks = "SELECT count(*) FROM pg_locks WHERE relation IN ('outbox'::regclass, 'part'::regclass)"
)

// migrate starts DDL, and returns when that waits for a lock. The result waits for its end.
func (s *shop) migrate(ddl string) (await func()) {
	conn := s.Connect()
	var running sync.WaitGroup
	var err error
	running.Go(func() { _, err = conn.Exec(s.T.Context(), ddl) })
	s.T.Cleanup(running.Wait)
	s.AwaitQuery("1", outboxLocks+" AND NOT granted AND mode = 'AccessExclusiveLock'")
	return func() {
		running.Wait()
		s.Check(err)
	}
}

// insertWithin returns an INSERT of the event w1 that fails if it waits for longer than limit.
func insertWithin(table, limit string) string {
	return "SET lock_timeout = '" + limit + "'; INSERT INTO " + table + ` (aggregatetype, aggregateid, payload) VALUES ('order', 'w', '"w1"')`
}

func (s *shop) writeBehind(ddl string) {
	s.T.Helper()
	migrated := s.migrate(ddl)
	s.Exec(insertWithin("outbox", "5s"))
	migrated()
}

// holdAnswer makes the next command slow: the first answer of Postgres that contains a text does not arrive.
func (s *shop) holdAnswer(text string) (held <-chan struct{}) {
	proxy := netfault.NewProxy(s.T, s.addr)
	found := make(chan struct{})
	var first sync.Mutex
	proxy.Mu.Lock()
	proxy.Carry = func(to net.Conn, chunk []byte, fromServer bool) error {
		if fromServer && bytes.Contains(chunk, []byte(text)) && first.TryLock() {
			close(found)
			<-s.T.Context().Done()
		}
		_, err := to.Write(chunk)
		return err
	}
	proxy.Mu.Unlock()
	s.addr = proxy.Listener.Addr().String()
	s.configure()
	return found
}

// fill inserts rows of about 1 kB, which are all the event f1.
func (s *shop) fill(rows int) {
	s.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, payload)
		SELECT 'order', 'f', to_json('f1' || repeat(' ', 1000)) FROM generate_series(1, $1::int)`, rows)
}

func TestNoCommandStopsWriters(t *testing.T) {
	t.Parallel()
	const locked = "DO\x00C\x00\x00\x00\x08SET\x00Z\x00\x00\x00\x05T" // Postgres' answer to table.Lock, and to the SET of the search path
	olderRow := func(s *shop) { s.Write("a1") }
	audited := func(s *shop) {
		s.keys.Database = "audit: true"
		s.missRow()
	}
	largeAndAudited := func(s *shop) { // the scan is one statement, which must not fit into the buffers of the network
		s.keys.Database = "audit: true"
		s.start()
		s.fill(20000)
		s.CaughtUp(s.bridge)
	}
	polled := func(s *shop) {
		s.Source = site.Marking
		s.start()
		s.stop()
		s.Write("b1")
	}
	formerlyIgnored := func(s *shop) {
		s.keys.Database = "ignore: {topics: ['*.noise']}"
		s.start()
		s.stop()
		s.keys.Database = ""
		s.configure()
		s.stream()
	}
	unsendable := func(s *shop) {
		s.start()
		s.stop()
		s.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, payload)
			SELECT 'order', 'b', to_json(text) FROM unnest(ARRAY['b1', chr(129), 'b2']) AS text`)
		s.Do(65, "run --exit-on-poison")
	}
	oversized := func(s *shop) {
		s.keys.Sink = smallBuffer
		s.start()
		s.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES ('order', 'b', to_json(repeat('x', 5000000)))`)
		s.bridge.AwaitState("failed")
	}
	position := func(s *shop) string {
		return regexp.MustCompile(`\d+/\d+/[0-9A-F]+/[0-9A-F/]+`).FindString(s.AwaitDo(0, "dlq show", "halted"))
	}
	corrected := func(s *shop) {
		oversized(s)
		s.Do(0, "dlq add "+position(s))
		s.CaughtUp()
		s.Exec(`UPDATE outbox SET payload = '"b1"' WHERE aggregateid = 'b'`)
	}
	for i, c := range []struct {
		command   string
		prepare   func(*shop)
		webhook   bool   // instead of JetStream, which can be read back
		hold      string // the default is locked
		code      int    // after giving way; the default is 1
		continues bool   // the command has other things to report, and does not fail
		want      string // the events that consumers have in the end, besides w1
	}{
		{command: "replay --from-table", prepare: (*shop).start},
		{command: "replay --key a --in-place", prepare: (*shop).start},
		{command: "repair --yes", prepare: (*shop).missRow, want: "b1"},
		{command: "repair --yes", prepare: (*shop).missRow, webhook: true, want: "b1"},
		{command: "repair --yes", prepare: (*shop).loseSlot, want: "b1"},
		{command: "recover", prepare: (*shop).loseSlot, want: "b1"},
		{command: "run --recover", prepare: (*shop).loseSlot, want: "b1"},
		{command: "init --backfill", prepare: olderRow, hold: `"a1"`, want: "a1"},
		{command: "init --no-backfill", prepare: olderRow, hold: `"a1"`},
		{command: "reconcile", prepare: (*shop).start},
		{command: "reconcile --repair", prepare: (*shop).missRow, want: "b1"},
		{command: "audit --repair", prepare: audited, code: 68, want: "b1"},
		{command: "audit", prepare: largeAndAudited, hold: `"f1 `},
		{command: "settle --assume-delivered", prepare: largeAndAudited, hold: `"f1 `},
		{command: "prune --keep 1ms", prepare: (*shop).start, hold: "not_passed"},
		{command: "switch-to-wal", prepare: polled, hold: `"b1"`, want: "b1"},
		{command: "dlq skip POSITION", prepare: unsendable, want: "b1 b2"},
		{command: "dlq add POSITION", prepare: oversized},
		{command: "dlq retry", prepare: corrected, want: "b1"},
		{command: "find --key a", prepare: (*shop).start, continues: true},
		{command: "status", prepare: formerlyIgnored, continues: true},
		{command: "doctor", prepare: formerlyIgnored, continues: true},
	} {
		t.Run(c.command, func(t *testing.T) {
			t.Parallel()
			broker := brokers.JetStream
			if c.webhook {
				broker = brokers.Webhook
			}
			s := newShop(t, broker)
			c.prepare(s)
			line, needsPosition := strings.CutSuffix(c.command, "POSITION")
			if needsPosition {
				line += position(s)
			}
			held := s.holdAnswer(cmp.Or(c.hold, locked))
			p := s.Start(strings.Fields(line)...)
			select {
			case <-held:
			case <-p.Done:
				t.Fatal("the command has read no row")
			}
			ddl := []string{addColumn, addPartition}[i%2]
			if strings.HasPrefix(line, "prune") { // it locks one partition at a time
				ddl = addColumn
			}
			s.writeBehind(ddl)

			switch {
			case line == "run --recover":
				p.AwaitOutput(gaveWay)
				s.bridge = p
			case c.continues:
				p.Exit(p.Wait(), gaveWay)
				s.Do(0, line)
			default:
				p.Exit(cmp.Or(c.code, 1), gaveWay)
				s.Do(0, line)
			}
			if line == "switch-to-wal" {
				s.Source = site.Source{Keys: site.Keys{Database: "slot: walferry_$NAME, publication: walferry"}}
				s.configure()
			}
			if s.bridge == nil {
				s.stream()
			}
			s.await(c.want + " w1")
		})
	}
}

// blockedReplay starts a replay whose output nobody reads until finish is called.
func (s *shop) blockedReplay(rows int) (finish func(code int, parts ...string)) {
	s.keys.Sink = smallBuffer
	s.configure()
	s.fill(rows)
	r, w, err := os.Pipe()
	s.Check(err)
	defer w.Close()
	s.T.Cleanup(func() { _ = r.Close() })
	p := s.launch("replay --from-table --to stdout", nil, w)
	_, err = r.Read(make([]byte, 1))
	s.Check(err)
	return func(code int, parts ...string) {
		_, err := io.Copy(io.Discard, r)
		s.Check(err)
		p.Exit(code, parts...)
	}
}

func TestGivingWay(t *testing.T) {
	t.Parallel()
	const rows = 5000
	const waitedLong = outboxLocks + " AND waitstart < now() - interval '5s'"
	for name, test := range map[string]func(*shop){
		"while the output blocks": func(s *shop) {
			finish := s.blockedReplay(rows)
			s.writeBehind(addColumn)
			finish(1, gaveWay)
		},
		"at a low rate": func(s *shop) {
			s.fill(rows)
			p := s.Start("replay", "--from-table", "--to", "stdout", "--rate", "2")
			p.AwaitOutput("f1")
			s.writeBehind(addPartition)
			p.Exit(1, gaveWay)
		},
		"in a long statement": func(s *shop) {
			s.Do(0, "drop --yes")
			s.Write("a1")
			p := s.Start("init", "--backfill", "--where", "pg_sleep(600) IS NOT NULL")
			s.AwaitQuery("1", "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
			s.writeBehind(addColumn)
			p.Exit(1, gaveWay)
		},
		"to a writer of a partition": func(s *shop) {
			finish := s.blockedReplay(rows)
			s.migrate(addPartition)
			s.Exec(insertWithin("part", "5s"))
			finish(1, gaveWay)
		},
		"to a writer of another table of the migration": func(s *shop) {
			s.Exec("CREATE TABLE orders (LIKE outbox INCLUDING ALL)")
			finish := s.blockedReplay(rows)
			s.migrate("ALTER TABLE orders ADD x int;" + addColumn)
			s.Exec(insertWithin("orders", "5s"))
			finish(1, gaveWay)
		},
		"to writers that each give up early": func(s *shop) {
			finish := s.blockedReplay(rows)
			s.migrate(addColumn)
			conn := s.Connect()
			for range 4 {
				_, _ = conn.Exec(s.T.Context(), insertWithin("outbox", "1s"))
			}
			s.Exec(insertWithin("outbox", "1s"))
			finish(1, gaveWay)
		},
		"after the watch has lost its connection": func(s *shop) {
			finish := s.blockedReplay(rows)
			s.AwaitQuery("1", `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
				WHERE usename = 'guest' AND query LIKE 'begin isolation level read committed%'`)
			s.writeBehind(addColumn)
			finish(1, gaveWay)
		},
		"not to DDL alone": func(s *shop) {
			finish := s.blockedReplay(rows)
			s.migrate(insertWithin("outbox", "0") + ";" + addColumn)
			s.AwaitQuery("1", waitedLong)
			finish(0, fmt.Sprint(rows))
		},
		"not without a connection": func(s *shop) {
			s.fill(10)
			p := s.Start("replay", "--from-table", "--to", "stdout", "--rate", "1")
			s.AwaitQuery("2", outboxLocks)
			s.Exec(`ALTER ROLE guest CONNECTION LIMIT 1`)
			s.Exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity
				WHERE usename = 'guest' AND pid NOT IN (SELECT pid FROM pg_locks WHERE relation = 'outbox'::regclass)`)
			p.Exit(0, "10 rows")
			if !strings.Contains(s.pg.Log(), "too many connections") {
				s.T.Error("Postgres has refused no connection")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShopOn(t, servers.PostgresVersions()[0], brokers.Webhook)
			s.configure()
			s.Do(0, "init")
			test(s)
		})
	}
}

// The command has read all rows, and waits for the destination.
func TestARepairThatGaveWayRecordsNoProof(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*shop){"missing row": (*shop).missRow, "lost slot": (*shop).loseSlot} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, brokers.Webhook)
			prepare(s)
			arrived := make(chan struct{})
			arrive := sync.OnceFunc(func() { close(arrived) })
			released := make(chan struct{})
			s.Broker.(*brokers.Endpoint).SetJudge(func(http.ResponseWriter, *http.Request, []receiver.Event) int {
				arrive()
				select {
				case <-released:
				case <-t.Context().Done():
				}
				return http.StatusNoContent
			})
			p := s.Start("repair", "--yes")
			select {
			case <-arrived:
			case <-p.Done:
				t.Fatal("the repair has published nothing")
			}
			s.writeBehind(addColumn)
			close(released)
			p.Exit(1, gaveWay)
			before := s.delivered()["b1"]
			s.Do(0, "repair --yes")
			if got := s.delivered()["b1"]; got != before+1 {
				t.Errorf("got the event %d times, want %d", got, before+1)
			}
		})
	}
}
