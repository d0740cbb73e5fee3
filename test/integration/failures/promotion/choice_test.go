package promotion

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// addThirdServer adds another standby server, and lists all three in the DSN.
func (c *cluster) addThirdServer() *servers.PG {
	third, err := c.primary.Standby(c.T.Context(), servers.StandbyOptions{Slot: "standby2"})
	c.Check(err)
	c.T.Cleanup(func() { _ = third.Close() })
	c.list(c.primary, c.standby, third)
	return third
}

// fill uses up the connections of a server, until the test ends.
func (c *cluster) fill(server *servers.PG) {
	c.T.Helper()
	var all []*pgx.Conn
	c.T.Cleanup(func() {
		for _, conn := range all {
			_ = conn.Close(c.T.Context())
		}
	})
	counting := c.on(server).Connect()
	for isFull := false; !isFull; {
		conn, err := pgx.Connect(c.T.Context(), server.DSN(c.Name))
		switch {
		case err == nil:
			all = append(all, conn)
		case pg.Answer{Err: err}.IsBusy():
			// A connection of walferry that ends would leave room.
			c.Check(counting.QueryRow(c.T.Context(), `SELECT count(*) >= current_setting('max_connections')::int FROM pg_stat_activity
				WHERE backend_type = 'client backend' AND application_name NOT LIKE 'walferry%'`).Scan(&isFull))
		default:
			c.T.Fatal(err)
		}
	}
}

// With the WAL, the new primary has no slot, so the recovery must not wait for the full server either.
func TestAFullStandbyServerBlocksNoFailover(t *testing.T) {
	withEachSource(t, func(c *cluster) {
		third := c.addThirdServer()
		leader := c.lead("--recover")
		c.fill(third)
		c.awaitReplay()
		c.failOver()
		c.Write("a2")
		c.expectLast("a2")
		c.AwaitDo(0, "status", "flowing")
		c.AwaitDo(0, "doctor")
		expectRunning(leader)
	})
}

// The second instance knows the new primary only as a standby server, and finds it full during a drill.
func TestAnInstanceThatHasMissedAFailoverFollowsNoDrill(t *testing.T) {
	withEachSource(t, func(c *cluster) {
		c.Exec("CREATE ROLE tight LOGIN REPLICATION IN ROLE pg_read_all_data, pg_write_all_data")
		edit(c.Site, c.Path, "//postgres@", "//tight@")
		c.awaitReplay()
		c.proxy.SetUpstream(addressOf(c.standby))
		c.useHosts(addressOf(c.primary), addressOf(c.standby), c.proxy.Listener.Addr().String())
		leader := c.lead("--recover")
		second := c.standBy("--recover")
		c.awaitReplay()
		second.Signal(syscall.SIGSTOP)
		c.failOver()
		c.Write("a2")
		c.expectLast("a2")
		leader.AwaitState("streaming") // so the checkpoint is on the new timeline
		leader.Stop()

		drill, err := c.standby.Standby(c.T.Context(), servers.StandbyOptions{Slot: "standby2"})
		c.Check(err)
		c.T.Cleanup(func() { _ = drill.Close() })
		c.proxy.SetUpstream(addressOf(drill))
		c.Check(drill.Promote(c.T.Context()))
		c.on(drill).Write("x1")
		c.Exec("ALTER ROLE tight CONNECTION LIMIT 0")
		second.Signal(syscall.SIGCONT)
		second.AwaitOutput("may still be the primary")
		c.Exec("ALTER ROLE tight CONNECTION LIMIT -1")
		c.Write("a3")
		c.expectLast("a3")
		for _, m := range c.Broker.Messages() {
			if m.Text() == "x1" {
				c.T.Error("the event of the drill was published")
			}
		}
	})
}

func TestAFullHostThatWasNeverSeenIsNamed(t *testing.T) {
	c := newClusterOf(t, site.Polling, brokers.Kafka)
	third := c.addThirdServer()
	c.fill(third)
	leader := c.lead("--recover")
	c.awaitReplay()
	c.failOver()
	c.Write("a2")
	says := []string{addressOf(c.standby) + " is a primary", "take " + addressOf(third) + " out of the DSN"}
	leader.AwaitState("waiting", says...)
	c.Do(1, "status", addressOf(c.standby)+" is a primary", addressOf(third)+" has no free connection")
	c.Do(1, "doctor", says...)
	c.Expect("a1")

	c.list(c.primary, c.standby)
	leader.Reload("applied")
	c.expectLast("a2")
	c.AwaitDo(0, "status", "flowing")
}

// settings returns those of an entry whose DSN lists both servers, the standby server first.
func (c *cluster) entry() database.DB {
	dsn := strings.Replace(c.DSN, addressOf(c.primary), addressOf(c.standby)+","+addressOf(c.primary), 1)
	return wiring.Process{}.Open(database.Settings{Database: config.Database{Name: c.Name, DSN: config.Secret(dsn)}})
}

func (c *cluster) timelineOf(conn *pgx.Conn) pg.Timeline {
	server, err := replication.ReadServer(c.T.Context(), conn)
	c.Check(err)
	return pg.Timeline{SystemID: server.SystemID, ID: server.Timeline}
}

// The session has taken the last connection, so the server answers no question.
func TestTheServerThatASessionHasReachedIsTheDecision(t *testing.T) {
	c := newCluster(t, brokers.Kafka)
	ctx := t.Context()
	entry := c.entry()
	session := c.Connect()
	c.fill(c.primary)
	c.Check(entry.PG.Adopt(ctx, session, c.timelineOf(session)))
	cfg, err := entry.PG.Target(ctx)
	c.Check(err)
	if got := fmt.Sprint(cfg.Host, ":", cfg.Port); got != addressOf(c.primary) || pg.HasSeveral(cfg.ConnConfig) {
		t.Errorf("a new connection tries %s first, want only %s", got, addressOf(c.primary))
	}
}

func TestASessionThatReachesADrillLeavesAFullPrimaryItsEntry(t *testing.T) {
	c := newCluster(t, brokers.Kafka)
	ctx := t.Context()
	entry := c.entry()
	_, err := entry.PG.Target(ctx)
	c.Check(err)
	c.promoteBeside()
	c.fill(c.primary)
	entry.PG.Choice().Doubt()
	session := c.on(c.standby).Connect()
	if err := entry.PG.Adopt(ctx, session, c.timelineOf(session)); !errors.Is(err, pg.ErrOtherServer) {
		t.Errorf("got %v, want %v", err, pg.ErrOtherServer)
	}
}
