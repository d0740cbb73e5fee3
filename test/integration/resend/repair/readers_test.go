package repair

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// eachName runs a test with walferry's own application_name, and with one that the user has chosen.
func eachName(t *testing.T, test func(*shop)) {
	t.Parallel()
	for name, env := range map[string][]string{"default name": nil, "chosen name": {"PGAPPNAME=relay"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShopOn(t, servers.PostgresVersions()[0], brokers.Webhook)
			s.Env = env
			test(s)
		})
	}
}

// slowReplay starts a replay that holds its lock for three minutes.
func (s *shop) slowReplay() *site.Process {
	s.fill(180)
	p := s.Start("replay", "--from-table", "--to", "stdout", "--rate", "1")
	p.AwaitOutput("f1")
	return p
}

func TestACommandGivesWayToAReader(t *testing.T) {
	eachName(t, func(s *shop) {
		s.Exec("CREATE TABLE customers ()")
		s.start()
		p := s.slowReplay()
		s.migrate("ALTER TABLE customers ADD x int;" + addColumn)
		s.AwaitQuery("1", outboxLocks+" AND waitstart < now() - interval '2s'") // the reader connects after the watch has looked
		_, err := s.Connect().Exec(s.T.Context(), "SET lock_timeout = '5s'; SELECT FROM customers;"+insertWithin("outbox", "5s"))
		s.Check(err)
		p.Exit(1, gaveWay)
	})
}

func TestACommandGivesWayToAWriterWithItsDSN(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Webhook)
	s.role = "postgres"
	s.Env = []string{"PGAPPNAME=shop"}
	s.start()
	p := s.slowReplay()
	s.migrate(addColumn)
	s.Exec("SET application_name = shop;" + insertWithin("outbox", "5s"))
	p.Exit(1, gaveWay)
}

func TestACommandGivesWayToAPoller(t *testing.T) {
	eachName(t, func(s *shop) {
		s.Source = site.Marking
		s.start()
		p := s.slowReplay()
		s.AwaitQuery("0", "SELECT count(*) FROM outbox WHERE status = 'pending'") // a mark would be a write
		migrated := s.migrate(addPartition)
		s.Exec("SELECT pg_current_xact_id()") // a poller reads again after any commit
		p.Exit(1, gaveWay)
		migrated()
		s.Write("b1")
		s.await("b1")
	})
}

func TestACommandDoesNotGiveWayToWalferry(t *testing.T) {
	eachName(t, func(s *shop) {
		s.keys.Database = "audit: true, keep: 100000h"
		s.start()
		p := s.slowReplay()
		s.migrate(addColumn)
		for _, line := range []string{"replay --from-table --to stdout", "audit", "prune --keep 1h"} {
			s.Start(strings.Fields(line)...)
		}
		s.AwaitQuery("1", "SELECT sign(("+outboxLocks+" AND mode = 'AccessShareLock' AND waitstart < now() - interval '6s'))::int")
		if p.Ended() {
			s.T.Errorf("the replay has ended: %s", p.Stderr())
		}
	})
}

// reconcile needs three connections. It waits for the bridge with two, so the watch can take the third.
func TestTheWatchLeavesRoomAtAConnectionLimit(t *testing.T) {
	t.Parallel()
	const limit = 3
	s := newShop(t, brokers.JetStream)
	s.start()
	s.Exec(fmt.Sprint("CREATE ROLE nightly LOGIN REPLICATION IN ROLE guest CONNECTION LIMIT ", limit))
	s.role = "nightly"
	s.configure()
	s.bridge.Signal(syscall.SIGSTOP)
	s.Write("b1")
	p := s.Start("reconcile")
	s.AwaitQuery("1", `SELECT count(*) FROM pg_stat_activity
		WHERE usename = 'nightly' AND query LIKE 'begin isolation level read committed%'`)
	s.bridge.Signal(syscall.SIGCONT)
	p.Exit(0)
	if !strings.Contains(s.pg.Log(), "too many connections") {
		t.Error("Postgres has refused no connection")
	}
}
