package connection

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// A connection string that psql takes is taken here as well, and what the server does not know is no reason to touch the slot.
func TestConnectionStringsAsPeopleHaveThem(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	plain := w.Cfg.Databases[0].DSN
	want := w.Order("k", "1")
	w.Cfg.Databases[0].DSN = plain + "&hostaddr=127.0.0.1&keepalives=1&keepalives_idle=30&tcp_user_timeout=1000&gssencmode=prefer&load_balance_hosts=random" +
		"&fallback_application_name=a&sslcompression=0&replication=database&pool_max_conns=4&statement_cache_mode=describe"
	w.DrainAll()
	w.MustPublish("order", want)
	for parameter, says := range map[string]string{
		"&dialect=postgres":      `"dialect"`, // of other languages' clients
		"&max_connections=10":    `"max_connections"`,
		"&work_mem=much":         `"work_mem"`,
		"&options=-c%20nix%3D10": `"nix"`,
	} {
		w.Cfg.Databases[0].DSN = plain + config.Secret(parameter)
		r := w.MustStop(bridge.Fatal, says, "PGOPTIONS")
		if err := r.Err.Error(); strings.Contains(err, "init") || strings.Contains(err, "recreate") {
			t.Errorf("%s: the way out leads to another slot: %s", parameter, err)
		}
	}
}

// Timeouts that are meant for applications do not end a stream that reads one transaction for long, nor the connection
// that watches it.
func TestTimeoutsOfApplications(t *testing.T) {
	world.Parallel(t)
	const limit = time.Second
	w := world.New(t, world.Newest(t), func(c *config.Config) { c.Kafka.MaxBuffered = 4 << 20 })
	for _, name := range []string{"transaction_timeout", "statement_timeout", "idle_session_timeout", "idle_in_transaction_session_timeout"} {
		w.Exec(fmt.Sprintf("ALTER DATABASE %s SET %s = '%s'", w.Prefix, name, limit))
	}
	_, kafka := w.ThroughProxies()
	r := w.Run("")
	want := w.Order("k", "1")
	w.AwaitCaughtUp()
	const watching = "SELECT pid::text FROM pg_stat_activity WHERE application_name = 'walferry' AND datname = current_database() ORDER BY backend_start LIMIT 1"
	pid := w.Query(watching)
	kafka.Delay(2 * limit)
	want = world.Concat(want, w.Emit("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'T', to_jsonb(repeat('x', 500000)) FROM generate_series(1, 30)"+world.Returning))
	world.Await(t, "events in flight", func() error {
		if n := r.Bridge.Status().Inflight; n == 0 {
			return errors.New("none")
		}
		return nil
	})
	select {
	case <-r.Done:
		t.Fatalf("the bridge has ended: %v", r.Err)
	case <-time.After(3 * limit):
	}
	kafka.Delay(0)
	w.AwaitCaughtUp()
	if now := w.Query(watching); now != pid {
		t.Errorf("the connection that watches has pid %s, it was %s", now, pid)
	}
	r.Drain()
	if s := r.Bridge.Status(); s.Sessions != 1 {
		t.Errorf("%d sessions, the last ended with %s", s.Sessions, s.LastError)
	}
	w.MustPublish("order", want)
}

// With synchronous_standby_names = '*' Postgres takes every walsender for a standby. A real one must count, and not walferry,
// which confirms only after Kafka has acknowledged. The role may not read the statistics of others.
func TestSynchronousStandby(t *testing.T) {
	for _, version := range []string{"14", servers.NewestPostgres} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			pg := world.OwnPostgres(t, version, servers.PostgresOptions{})
			w := world.New(t, pg.DSN("postgres"), nil)
			w.Exec("CREATE ROLE plain LOGIN REPLICATION")
			w.Cfg.Databases[0].DSN = config.Secret(strings.Replace(w.DSN(), "user=postgres", "user=plain", 1)) + "&options=-c%20wal_sender_timeout%3D6s" // looks each 2 s
			r := w.Run("")
			want := w.Order("k", "1")
			w.AwaitCaughtUp() // walferry is there first
			standby, err := pg.Standby(t.Context(), servers.StandbyOptions{Slot: world.PhysicalSlot})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = standby.Close() })
			names := func(value string, synchronous bool) {
				if err := pg.SetConf(t.Context(), map[string]string{"synchronous_standby_names": value}); err != nil {
					t.Fatal(err)
				}
				world.Await(t, "the status", func() error {
					if s := r.Bridge.Status(); s.Synchronous != synchronous || !s.Ready {
						return fmt.Errorf("with %q it is %+v", value, s)
					}
					return nil
				})
			}
			names("*", false)
			world.Await(t, "the real standby to count", func() error {
				const states = "SELECT string_agg(sync_state, ' ' ORDER BY application_name = 'standby') FROM pg_stat_replication"
				if got := w.Query(states); got != "async sync" {
					return errors.New(got)
				}
				return nil
			})
			world.Await(t, "a commit that returns before walferry has confirmed it", func() error {
				before := w.Postgres().InsertLSN()
				want = world.Concat(want, w.Order("k", "1"))
				if w.Postgres().Confirmed() > before {
					return errors.New("commits wait for Kafka")
				}
				return nil
			})
			names(`FIRST 1 (standby, "walferry/`+w.Prefix+`")`, true)
			names("FIRST 1 (standby)", false)
			w.AwaitCaughtUp()
			r.Drain()
			w.MustPublish("order", want)
			if n := strings.Count(r.Log.String(), "takes walferry for a standby"); n != 1 {
				t.Errorf("%d warnings, want 1", n)
			}
		})
	}
}
