// Package site is the harness of tests that use walferry as a person does: the binary, a configuration file, and real servers.
//
// A package of such tests calls Main from its TestMain. Each test then makes a Site, which has a database and names of its own, so tests can
// run in parallel. A test that breaks a server starts its own, and uses On. A Deployment is a Site with a Source and a Broker.
package site

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/patience"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// Patience is how long a wait may go without progress. It is long, because only a test that fails waits for it.
const Patience = 2 * time.Minute

// Site is a database, and the configuration of a walferry for it.
type Site struct {
	T    *testing.T
	Name string   // of the database; unique, and valid for slots, topics, streams and queues
	DSN  string   // of the database, as a superuser
	Dir  string   // for the test's files
	Path string   // of the configuration
	Env  []string // NAME=value, added to the environment of each command

	Binary string    // the path of another walferry than the usual one; see Build
	Stdin  io.Reader // of each command; may be nil
	// AfterInit, if not nil, is called when Do has run `walferry init` with success for the first time.
	AfterInit func()

	said, ran Transcript
	queries   keptConn
}

// New returns a Site on the Postgres that the tests of this process share.
func New(t *testing.T) *Site {
	t.Helper()
	pg, err := SharedPostgres(servers.NewestPostgres)
	if err != nil {
		t.Fatal(err)
	}
	return On(t, pg)
}

// Postgres starts a server of the newest version for one test.
func Postgres(t *testing.T, opts servers.PostgresOptions) *servers.PG {
	t.Helper()
	return PostgresOf(t, servers.NewestPostgres, opts)
}

// PostgresOf is Postgres for another version.
func PostgresOf(t *testing.T, version string, opts servers.PostgresOptions) *servers.PG {
	t.Helper()
	pg, err := servers.Postgres(t.Context(), version, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pg.Close() })
	return pg
}

// On returns a Site with a new database on pg.
func On(t *testing.T, pg *servers.PG) *Site {
	t.Helper()
	s := &Site{T: t, Name: "t" + strings.ToLower(rand.Text()[:10]), DSN: pg.DSN("postgres"), Dir: t.TempDir()}
	s.Exec("CREATE DATABASE " + s.Name)
	s.DSN, s.Path = pg.DSN(s.Name), filepath.Join(s.Dir, "walferry.yaml")
	t.Cleanup(func() { // a server has only so many slots; it may be gone already
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 5*time.Second)
		defer cancel()
		if conn, err := pgx.Connect(ctx, pg.DSN("postgres")); err == nil {
			_, _ = conn.Exec(ctx, "SELECT pg_terminate_backend(active_pid, 2000) FROM pg_replication_slots WHERE database = $1 AND active", s.Name)
			_, _ = conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = $1", s.Name)
			_ = conn.Close(ctx)
		}
	})
	return s
}

// DSNOf returns the DSN of the database for another role.
func (s *Site) DSNOf(role string) string {
	s.T.Helper()
	u, err := url.Parse(s.DSN)
	s.Check(err)
	u.User = url.User(role)
	return u.String()
}

// Configure writes the configuration file. In it, $NAME and $DSN stand for those fields. Unless it has the key admin, each process that
// Run starts gets a port of its own.
func (s *Site) Configure(yaml string) {
	s.T.Helper()
	yaml = strings.NewReplacer("$NAME", s.Name, "$DSN", s.DSN).Replace(yaml)
	if !strings.Contains(yaml, "admin:") {
		yaml += "\n" + ownAdmin + "\n"
	}
	s.Check(os.WriteFile(s.Path, []byte(yaml), 0o600))
}

// Check ends the test if err is not nil.
func (s *Site) Check(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

// Connect returns a connection to the database, which is closed when the test ends.
func (s *Site) Connect() *pgx.Conn {
	s.T.Helper()
	conn, err := pgx.Connect(s.T.Context(), s.DSN)
	s.Check(err)
	s.T.Cleanup(func() { _ = conn.Close(context.WithoutCancel(s.T.Context())) })
	return conn
}

// Exec runs statements on a connection of their own, so it works after a restart of the server.
func (s *Site) Exec(sql string, args ...any) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.T.Context()), Patience)
	defer cancel()
	s.queries.keep(ctx, nil) // the statements may change what a new session gets
	conn, err := pgx.Connect(ctx, s.DSN)
	if err == nil {
		_, err = conn.Exec(ctx, sql, args...)
		_ = conn.Close(ctx)
	}
	if err != nil {
		s.T.Fatalf("%.200s: %v", sql, err)
	}
}

// Query returns the only value of a query as text, and "" for NULL. It works after a restart too.
func (s *Site) Query(sql string, args ...any) (value string) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.T.Context()), Patience)
	defer cancel()
	conn, err := s.queries.take(ctx, s.DSN)
	if err == nil {
		err = conn.QueryRow(ctx, "SELECT coalesce(("+sql+")::text, '')", args...).Scan(&value)
		s.queries.keep(ctx, conn)
	}
	if err != nil {
		s.T.Fatalf("%.200s: %v", sql, err)
	}
	return value
}

// Await calls check until it returns nil. An error with a new text counts as progress, so it should say how far things are. After Patience without
// progress, Await ends the test with the last error.
func Await(t testing.TB, what string, check func() error) {
	t.Helper()
	watch := patience.New(Patience)
	for pause := 20 * time.Millisecond; ; pause = min(2*pause, 250*time.Millisecond) {
		err := check()
		if err == nil {
			return
		}
		if over := watch.Observe(err.Error()); over != nil {
			t.Fatalf("waited for %s: %v: %v", what, over, err)
		}
		<-time.After(pause)
	}
}

// AwaitQuery waits until Query returns want.
func (s *Site) AwaitQuery(want, sql string, args ...any) {
	s.T.Helper()
	Await(s.T, sql, func() error {
		if got := s.Query(sql, args...); got != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// CaughtUp waits until the slot with the Site's name has confirmed all that is committed now.
// The slot stands still within a large transaction, so the events of the bridges count as progress too.
func (s *Site) CaughtUp(bridges ...*Process) {
	s.T.Helper()
	now := s.Query("SELECT pg_logical_emit_message(true, 'site', '')")
	const lagSQL = "SELECT greatest($2 - confirmed_flush_lsn, 0) FROM pg_replication_slots WHERE slot_name = $1 AND confirmed_flush_lsn IS NOT NULL"
	Await(s.T, "the slot to catch up", func() error {
		lag := s.Query(lagSQL, s.Name, now)
		if lag == "0" {
			return nil
		}
		progress := fmt.Sprintf("it is %q bytes behind", lag)
		for _, p := range bridges {
			progress += fmt.Sprintf(", after %v events", p.Status()["events"])
		}
		return errors.New(progress)
	})
}
