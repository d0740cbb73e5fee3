//go:build prometheus

package oncall

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// largeTransaction has the walsender decode a transaction without events for over a minute, and then hang in the middle of it. Postgres 14
// sends nothing meanwhile.
func largeTransaction(version string) script {
	return func(t *testing.T, deploy func(options) *drill) {
		pg, err := servers.Postgres(t.Context(), version, servers.PostgresOptions{Settings: map[string]string{"shared_buffers": "16MB"}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = pg.Close() })
		d := deploy(options{pg: pg})
		d.Exec("CREATE MATERIALIZED VIEW large AS SELECT generate_series(1, 4000000) WITH NO DATA")
		all := d.start()
		conn, _ := d.begin()
		_, err = conn.Exec(t.Context(), "REFRESH MATERIALIZED VIEW large")
		d.Check(err)
		d.CaughtUp()
		pid := d.walsender()
		thaw := d.freeze(pid)
		_, err = conn.Exec(t.Context(), "COMMIT")
		d.Check(err)
		d.write("order")

		stop := crawl(t, pid)
		if seen := d.staysHealthy(70*time.Second, all); seen[flow.Decoding] == 0 {
			t.Error("no instance has seen the transaction")
		}
		d.Do(0, "status", "decoding") // as on a host without walferry
		stop()
		d.began = time.Now()
		if waits := d.Query("SELECT wait_event FROM pg_stat_activity WHERE pid = $1", pid); strings.HasPrefix(waits, "WalSender") {
			t.Fatalf("the walsender is through with the transaction: %s", waits)
		}
		cure := fmt.Sprintf("SELECT pg_catalog.pg_terminate_backend(%d)", pid)
		d.names(all[0], "the walsender", `class="bad"`, fmt.Sprintf("the walsender, pid %d, sends nothing", pid), cure)
		d.names(all[1], "the stall, on the standby", "Stalled: events wait", cure)
		d.agree(all, fmt.Sprintf("the walsender, pid %d, sends nothing", pid), pid)
		d.fires("WalferryStalled", firesWithin)
		thaw()
		d.CaughtUp()
		d.ends("WalferryStalled")
	}
}

// crawl lets a stopped process run for moments, so that the work of seconds takes minutes. After stop, the process stays stopped.
func crawl(t *testing.T, pid int) (stop func()) {
	quit, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			_ = syscall.Kill(pid, syscall.SIGCONT) // it may have ended
			<-time.After(100 * time.Microsecond)
			_ = syscall.Kill(pid, syscall.SIGSTOP)
			select {
			case <-quit:
				return
			case <-t.Context().Done():
				_ = syscall.Kill(pid, syscall.SIGCONT)
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	}()
	return func() {
		close(quit)
		<-ended
	}
}
