package polling

import (
	"bytes"
	"fmt"
	"net"
	"net/url"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/prepared"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/site"
)

// throughProxy puts a TCP proxy before Postgres in the next configuration. Like some poolers, it passes on the real process ID.
func (w *world) throughProxy() *netfault.Proxy {
	dsn, err := url.Parse(w.dsn)
	w.Check(err)
	proxy := netfault.NewProxy(w.T, dsn.Host)
	dsn.Host = proxy.Listener.Addr().String()
	w.dsn = dsn.String()
	return proxy
}

func TestAPollerPreparesNothingBehindAProxy(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := toFile(site.New(t))
		proxy := w.throughProxy()
		var prepares, questions, reads atomic.Int64
		proxy.Mu.Lock()
		proxy.Carry = func(to net.Conn, chunk []byte, _ bool) error {
			prepares.Add(int64(bytes.Count(chunk, []byte("prepare walferry_"))))
			questions.Add(int64(bytes.Count(chunk, []byte("walferry:question"))))
			reads.Add(int64(bytes.Count(chunk, []byte(" as guard"))))
			_, err := to.Write(chunk)
			return err
		}
		proxy.Mu.Unlock()
		w.setUp(way.keys).run()
		site.Await(t, "questions that spare the read", func() error {
			if questions.Load() < reads.Load()+20 {
				return fmt.Errorf("got %d questions and %d reads", questions.Load(), reads.Load())
			}
			return nil
		})
		w.Exec(insert(1))
		w.expect("1")
		if n := prepares.Load(); n > 0 {
			t.Errorf("got %d prepared statements in a session that may be shared", n)
		}
	})
}

func TestOnlyADirectSessionGetsSettings(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.throughProxy()
	settings := map[string]string{"row_security": "off"}
	for _, c := range []struct {
		name, dsn string
		settings  map[string]string
		want      string
	}{
		{"direct", w.DSN, settings, "off force_generic_plan 1"},
		{"proxy", w.dsn, settings, "on auto 0"},
		{"a slot's watch behind a proxy", w.dsn, nil, "on force_generic_plan 1"},
	} {
		cfg, err := pgx.ParseConfig(c.dsn)
		w.Check(err)
		conn, err := pg.To(cfg).Connect(t.Context(), pg.Pooled)
		w.Check(err)
		prepared.Enable(t.Context(), conn, c.settings)
		var got string
		w.Check(prepared.QueryRow(t.Context(), conn, `SELECT concat_ws(' ', current_setting('row_security'), current_setting('plan_cache_mode'), count(*))
			FROM pg_prepared_statements`).Scan(&got))
		w.Check(conn.Close(t.Context()))
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
