package connection

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// A backlog is read in pauses and in pieces that end anywhere. It comes once and in order
// through every kind of connection, in one session, and so does what follows it.
func TestBacklogThroughEveryConnection(t *testing.T) {
	world.Parallel(t)
	sockets := socketDir(t)
	pg := world.OwnPostgres(t, servers.NewestPostgres, servers.PostgresOptions{Settings: map[string]string{"unix_socket_directories": sockets}})
	ca := certs.NewAuthority("ca")
	tlsOn(t, pg, ca.Server(), ca)
	for _, test := range []struct {
		name    string
		connect func(w *world.World)
	}{
		{"TCP", func(*world.World) {}},
		{"TLS", func(w *world.World) {
			w.Cfg.Databases[0].DSN = config.Secret(fmt.Sprintf("postgres://postgres@127.0.0.1:%d/%s?sslmode=verify-full&sslrootcert=%s", pg.Port(), w.Prefix, ca.File(t)))
		}},
		{"a Unix socket", func(w *world.World) {
			w.Cfg.Databases[0].DSN = config.Secret(fmt.Sprintf("postgres://postgres@/%s?host=%s&port=%d", w.Prefix, sockets, pg.Port()))
		}},
		{"far away", func(w *world.World) {
			postgres, _ := w.ThroughProxies()
			postgres.Delay(5 * time.Millisecond)
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := world.New(t, pg.DSN("postgres"), nil)
			test.connect(w)
			w.Exec("ALTER TABLE outbox ADD n bigint GENERATED ALWAYS AS IDENTITY")
			const insert = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'key ' || i % 100, 'T', jsonb_build_object('pad', repeat('x', i % 400)) FROM "
			w.Exec("DO $$ BEGIN FOR j IN 1..3000 LOOP " + insert + "(SELECT j AS i) one; COMMIT; END LOOP; END $$")
			w.Exec(insert + "generate_series(1, 20000) i")
			want := w.Emit("SELECT id::text, aggregateid, payload::text FROM outbox ORDER BY n")
			r := w.Run("")
			r.AwaitState(monitor.Streaming)
			w.AwaitCaughtUp()
			want = world.Concat(want, w.Order("k", "1"))
			w.AwaitCaughtUp()
			r.Drain()
			if s := r.Bridge.Status(); s.Sessions != 1 {
				t.Errorf("%d sessions, want 1", s.Sessions)
			}
			w.MustPublish("order", want)
		})
	}
}

// socketDir returns a directory for Unix sockets, whose paths must be short, of a server with another account.
func socketDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "walferry-")
	if err == nil {
		err = os.Chmod(dir, 0o777) //nolint:gosec // the server's account is not known here
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}
