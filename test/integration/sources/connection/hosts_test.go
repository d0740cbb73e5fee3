package connection

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/testkit/world"
)

// A host that is reached and never answers does not keep walferry from the next one of the list.
func TestAHostThatHangsIsPassedOver(t *testing.T) {
	w := world.New(t, world.Newest(t), nil)
	hangs, err := net.Listen("tcp4", "127.0.0.1:0") // the kernel takes connections, nobody reads them
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = hangs.Close() })
	dsn := w.Cfg.Databases[0].DSN.Reveal()
	w.Cfg.Databases[0].DSN = config.Secret(strings.Replace(dsn, "postgres://", "postgres://"+hangs.Addr().String()+",", 1) + "&target_session_attrs=read-write")
	want := w.Order("k", "1")
	began := time.Now()
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	t.Logf("streaming after %s", time.Since(began).Round(time.Millisecond))
	if s := r.Bridge.Status(); s.Sessions != 1 || s.LastError != "" { // the host has not used up the time of a start
		t.Errorf("streaming in session %d after the error %q, want the first attempt to succeed", s.Sessions, s.LastError)
	}
	// The connection that watches the slot finds its way again as well.
	first := r.Bridge.Status().Sessions
	w.Exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'walferry' AND datname = current_database()")
	world.Await(t, "another connection that watches", func() error {
		if n := w.Query("SELECT count(*)::text FROM pg_stat_activity WHERE application_name = 'walferry' AND datname = current_database()"); n != "1" {
			return fmt.Errorf("%s of them", n)
		}
		return nil
	})
	w.AwaitCaughtUp()
	r.Drain()
	if n := r.Bridge.Status().Sessions; n != first {
		t.Errorf("%d sessions, want %d", n, first)
	}
	w.MustPublish("order", want)
}

// Behind a host name there may be another server at the next connect, as in a failover by DNS. The watch connects with
// what the connection before it was made with.
func TestHostsAreLookedUpForEachConnection(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	cfg, err := w.Cfg.Databases[0].ConnConfig()
	if err != nil {
		t.Fatal(err)
	}
	behind := net.JoinHostPort(cfg.Host, fmt.Sprint(cfg.Port))
	cfg.Host = "postgres.example"
	cfg.LookupFunc = func(context.Context, string) ([]string, error) { return []string{behind}, nil }
	conn, err := pg.To(cfg).Connect(t.Context(), pg.Session)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(context.Background()) }()
	for name, cfg := range map[string]*pgx.ConnConfig{"the first configuration": cfg, "that of the connection": conn.Config()} {
		behind = world.FreeAddr(t)
		if conn, err := pg.To(cfg).Connect(t.Context(), pg.Session); err == nil || !strings.Contains(err.Error(), behind) {
			t.Errorf("%s: %v, %v, want an error of %s", name, conn, err, behind)
		}
	}
}
