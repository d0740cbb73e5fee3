package bounds

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// slot returns an expression over the row of the shop's slot in pg_replication_slots. The retention slot has the suffix _retain.
func (s *shop) slot(suffix, expression string) string {
	return s.Query("SELECT "+expression+" FROM pg_replication_slots WHERE slot_name = $1", "walferry_"+s.name+suffix)
}

func idlingServer(t *testing.T) *servers.PG {
	return site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"idle_replication_slot_timeout": "20s"}})
}

func TestSlotsDoNotIdleOutWithoutASession(t *testing.T) {
	t.Parallel()
	const keys = fromWAL + ", retain: {max_age: 1h}"
	pg := idlingServer(t)
	start := func() (*shop, *site.Process) {
		s := newShop(site.On(t, pg)).configure(keys, "")
		s.Do(0, "init")
		bridge := s.Run()
		bridge.AwaitState("streaming")
		return s, bridge
	}
	paused, _ := start()
	paused.Do(0, "pause")

	halted, bridge := start()
	halted.writePoison("bad")
	bridge.AwaitOutput("halted")

	outage := newShop(site.On(t, pg))
	broker, err := servers.NATS(t.Context(), servers.NATSOptions{})
	outage.Check(err)
	t.Cleanup(func() { _ = broker.Close() })
	outage.Configure(strings.ReplaceAll("databases: [{name: $NAME, dsn: '$DSN', "+keys+", outbox: [{table: outbox}]}]\n", "$SHOP", "$NAME") +
		"sink: {nats: {url: '" + broker.URL() + "'}}")
	outage.Do(0, "init")
	outage.Check(broker.Close())
	outage.Run().AwaitOutput("session failed")

	shops, confirmed := map[string]*shop{"pause": paused, "halt": halted, "outage": outage}, map[string]string{}
	halted.AwaitQuery("false", "SELECT active::text FROM pg_replication_slots WHERE slot_name = $1", "walferry_"+halted.name)
	for name, s := range shops {
		s.write("waits")
		confirmed[name] = s.slot("", "confirmed_flush_lsn")
	}
	paused.Exec("SELECT pg_create_logical_replication_slot('unused', 'pgoutput')")
	site.Await(t, "the invalidation of an unused slot", func() error {
		paused.Exec("SELECT pg_sleep(0.5)")
		paused.Exec("CHECKPOINT")
		if got := paused.Query("SELECT invalidation_reason FROM pg_replication_slots WHERE slot_name = 'unused'"); got != "idle_timeout" {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
	for name, s := range shops {
		for _, suffix := range []string{"", "_retain"} {
			if reason := s.slot(suffix, "invalidation_reason"); reason != "" {
				t.Errorf("%s: slot%s is lost: %s", name, suffix, reason)
			}
		}
		if got := s.slot("", "confirmed_flush_lsn"); got != confirmed[name] {
			t.Errorf("%s: the slot has moved from %s to %s", name, confirmed[name], got)
		}
	}
	if t.Failed() {
		return
	}
	paused.Do(0, "pause", "keep `walferry run` running", "within 20s")
	paused.Do(0, "resume")
	paused.await("waits")
}

func TestStatusNamesTheDeadlineOfASlotThatCannotBeKeptInUse(t *testing.T) {
	t.Parallel()
	admin := site.On(t, idlingServer(t))
	admin.Exec("CREATE ROLE limited LOGIN REPLICATION; REVOKE EXECUTE ON FUNCTION pg_logical_slot_peek_binary_changes FROM PUBLIC")
	s, dsn := newShop(admin), admin.DSN
	s.DSN = s.DSNOf("limited")
	s.configure(fromWAL, "").Start("init", "--admin-dsn", dsn).Exit(0)
	bridge := s.Run()
	bridge.AwaitState("streaming")
	s.Do(0, "pause")
	bridge.AwaitOutput("Postgres invalidates the slot after 20")
	if progress := fmt.Sprint(bridge.Status()["progress"]); !strings.Contains(progress, "stalled") || !strings.Contains(progress, "invalidates the slot after") {
		t.Errorf("the progress is %s, want a stall with the deadline", progress)
	}
}

func TestRetentionSlotStaysWithinItsSize(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	s := newShop(site.On(t, site.Postgres(t, servers.PostgresOptions{}))).configure(fromWAL+", retain: {max_bytes: 16MiB}", "")
	s.Do(0, "init")
	s.Run().AwaitState("streaming")
	// fill writes WAL with a restart point after each MiB, and waits until the retention slot is within its bound.
	fill := func(mibs int) {
		for range mibs {
			s.Exec("SELECT pg_logical_emit_message(false, 'filler', repeat('x', $1))", mib)
			s.Exec("SELECT pg_log_standby_snapshot()")
		}

		site.Await(t, "the size of the retention slot", func() error {
			// 16 MiB and an eighth, and the way back to a restart point.
			if s.slot("_retain", "(pg_current_wal_lsn() - restart_lsn <= 20 * 1024 * 1024)::text") != "true" {
				return fmt.Errorf("it keeps %s", s.slot("_retain", "pg_size_pretty(pg_current_wal_lsn() - restart_lsn)"))
			}
			return nil
		})
	}
	fill(48)
	end := s.Query("SELECT pg_current_wal_lsn()")
	site.Await(t, "the slot of the events to free that WAL", func() error { // the retention slot waits for it
		s.Exec("SELECT pg_log_standby_snapshot()")
		if s.slot("", "(restart_lsn >= '"+end+"')::text") != "true" {
			return fmt.Errorf("its restart_lsn is %s", s.slot("", "restart_lsn"))
		}
		return nil
	})
	s.Do(0, "pause")
	fill(12)
	if s.slot("_retain", "(confirmed_flush_lsn <= '"+s.slot("", "confirmed_flush_lsn")+"')::text") != "true" {
		t.Error("the retention slot has passed the slot of the events")
	}

	s.Exec("ALTER SYSTEM SET max_slot_wal_keep_size = '17MB'")
	s.Exec("SELECT pg_reload_conf()")
	s.AwaitQuery("17MB", "SELECT current_setting('max_slot_wal_keep_size')")
	s.Do(0, "init --json", "up to 18 MiB of disk plus the WAL of about 20 seconds", "warning: max_slot_wal_keep_size is 17 MiB")
}
