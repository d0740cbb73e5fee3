package distance

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/wiring"
)

func sharedPostgres(t *testing.T) *servers.PG {
	pg, err := site.SharedPostgres(servers.NewestPostgres)
	if err != nil {
		t.Fatal(err)
	}
	return pg
}

func TestCommandsOpenFewConnections(t *testing.T) {
	r := newRemote(t, sharedPostgres(t), 1, brokers.Webhook)
	r.configure(r.databases, site.Keys{})
	for _, c := range []struct {
		command string
		most    int
	}{{"init", 7}, {"init", 7}, {"doctor", 7}, {"status", 4}} {
		if got := r.postgres.During(func() { r.Start(c.command).Wait() }).Connections; got > c.most {
			t.Errorf("%s has opened %d connections, want at most %d", c.command, got, c.most)
		}
	}
}

func TestAConnectionIsSetUpInThreeRoundTrips(t *testing.T) {
	t.Parallel()
	r := newRemote(t, sharedPostgres(t), 1, brokers.Webhook)
	cfg, err := pgx.ParseConfig(r.dsn(r.Site, "postgres"))
	r.Check(err)
	var conn *pgx.Conn
	requests := r.postgres.During(func() { conn, err = pg.To(cfg).ConnectToRead(t.Context(), nil) }).Requests
	r.Check(err)
	defer pg.Disconnect(t.Context(), conn)
	if afterLogin := requests[1:]; len(afterLogin) != 3 || strings.Contains(afterLogin[2].Text, "set_config") {
		t.Errorf("want three requests, the last of which only reads: %v", afterLogin)
	}
}

// command is the SQL of a command, without its process.
type command struct {
	*site.Site
	db database.DB
}

func newCommand(t *testing.T) command {
	s := site.New(t)
	process := wiring.NewProcess()
	t.Cleanup(process.Close)
	entry := config.Database{Name: s.Name, DSN: config.Secret(s.DSN)}
	return command{s, process.Open(database.Settings{Database: entry, Use: pg.Command})}
}

// use calls do in pg.Server.With, and returns the session's process ID.
func (c command) use(ctx context.Context, do func(*pgx.Conn) error) (pid uint32) {
	_ = c.db.PG.With(ctx, func(conn *pgx.Conn) error {
		pid = conn.PgConn().PID()
		return do(conn)
	})
	if pid == 0 {
		c.T.Fatal("there was no connection")
	}
	return pid
}

func (c command) awaitEnd(pid uint32) {
	c.T.Helper()
	c.AwaitQuery("0", "SELECT count(*) FROM pg_stat_activity WHERE pid = $1", pid)
}

func nothing(*pgx.Conn) error { return nil }

func TestOnlyAnUnchangedSessionIsReused(t *testing.T) {
	t.Parallel()
	c := newCommand(t)
	ctx := t.Context()
	begin := func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "begin")
		return err
	}
	for name, use := range map[string]func(*pgx.Conn) error{
		"a failure":           func(*pgx.Conn) error { return errors.New("failed") },
		"a setting":           func(conn *pgx.Conn) error { return database.SetForCatalog(ctx, conn) },
		"a lock":              func(conn *pgx.Conn) error { return commands.Lock(ctx, conn, "slot") },
		"an open transaction": begin,
	} {
		first := c.use(ctx, nothing)
		if c.use(ctx, use) != first {
			t.Errorf("before %s: the idle connection was not reused", name)
		}
		if c.use(ctx, nothing) == first {
			t.Errorf("after %s: the connection was reused", name)
		}
		c.awaitEnd(first)
	}
}

func TestAtMostOneConnectionStaysForASecond(t *testing.T) {
	t.Parallel()
	c := newCommand(t)
	ctx := t.Context()
	var inner uint32
	outer := c.use(ctx, func(*pgx.Conn) error {
		inner = c.use(ctx, nothing) // it does not wait for the busy one
		return nil
	})
	if got := c.use(ctx, nothing); got != inner || inner == outer {
		t.Errorf("got the sessions %d, %d and %d, want the second to be reused", outer, inner, got)
	}
	c.awaitEnd(outer)
	c.awaitEnd(inner)

	lasting := command{c.Site, c.db.Reopen(func(s *database.Settings) { s.Use = pg.Task })}
	if first := lasting.use(ctx, nothing); lasting.use(ctx, nothing) == first {
		t.Error("a task has reused a connection")
	}
	last := c.use(ctx, nothing)
	wiring.ProcessOf(c.db).Close()
	if c.use(ctx, nothing) == last {
		t.Error("a connection was reused after the end")
	}
}

func TestAnIdleConnectionGivesWayAtALimit(t *testing.T) {
	t.Parallel()
	c := newCommand(t)
	c.Exec("CREATE ROLE " + c.Name + " LOGIN CONNECTION LIMIT 1")
	c.db = c.db.Reopen(func(s *database.Settings) { s.Database.DSN = config.Secret(c.DSNOf(c.Name)) })
	ctx := t.Context()
	c.use(ctx, nothing)
	cfg, err := c.db.PG.Target(ctx)
	c.Check(err)
	conn, err := cfg.ConnectToRead(ctx, nil)
	c.Check(err)
	pg.Disconnect(ctx, conn)
}

func TestAFullEntryLeavesTheIdleConnectionOfAnotherCheck(t *testing.T) {
	t.Parallel()
	c := newCommand(t)
	c.Exec("CREATE ROLE " + c.Name + " LOGIN CONNECTION LIMIT 0")
	c.db = c.db.Reopen(func(s *database.Settings) { s.IdleOwner = c.Name })
	full := c.db.Reopen(func(s *database.Settings) {
		s.IdleOwner = "full"
		s.Database = config.Database{Name: "full", DSN: config.Secret(c.DSNOf(c.Name))}
	})
	ctx := t.Context()
	idle := c.use(ctx, nothing)
	if err := full.PG.With(ctx, nothing); !match.SQLState(pgerrcode.TooManyConnections)(err) {
		t.Fatalf("got %v, want a refusal at the limit", err)
	}
	if c.use(ctx, nothing) != idle {
		t.Error("the full entry has closed the idle connection of the other")
	}
}

func TestACheckMakesRoomForTheNeighbourThatItAsks(t *testing.T) {
	t.Parallel()
	c := newCommand(t)
	c.Exec("CREATE ROLE " + c.Name + " LOGIN CONNECTION LIMIT 1")
	dsn := config.Secret(c.DSNOf(c.Name))
	file := &config.Config{Databases: []config.Database{{Name: "own", DSN: dsn}, {Name: "neighbour", DSN: dsn}}}
	c.db = wiring.ProcessOf(c.db).OpenToCheck(file, file.Databases[0])
	c.use(t.Context(), nothing)
	c.Check(c.db.OpenEntry(file.Databases[1]).PG.With(t.Context(), nothing))
}
