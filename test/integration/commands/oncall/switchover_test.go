package oncall

import (
	"bytes"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	retains         = "retain: {max_bytes: 1GiB, max_age: 24h}"
	retentionExists = "SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE '%retain' AND failover"
)

func TestTheSecondSwitchoverIsAsSafeAsTheFirst(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"17", servers.NewestPostgres} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			p := withStandby(newScene(t, options{pg: primaryOf(t, version), database: retains}))
			bridge := p.lead()
			p.awaitCopy()
			p.switchOver()
			p.write("order")
			awaitText(t, bridge, "/metrics", p.unsafe(1))
			p.AwaitQuery("1", retentionExists)
			p.Do(1, "doctor", "has 2 slots from its time as the primary", "synchronized_standby_slots", "is empty")

			p.onStandby().Exec("SELECT pg_drop_replication_slot($1)", p.Name) // the other one is enough to end the copying
			p.dropLeftovers()
			p.synchronize()
			p.awaitCopy()
			awaitText(t, bridge, "/metrics", p.unsafe(0))
			p.Check(p.standby.SetConf(t.Context(), map[string]string{"sync_replication_slots": "off"}))
			p.Do(0, "doctor", "has sync_replication_slots = off")

			p.switchOver()
			p.write("order")
			p.CaughtUp()
			p.Do(0, "reconcile")
		})
	}
}

func TestDoctorLeadsToTheSettingThatACopyLacks(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{pg: primaryOf(t, "18")})
	incomplete := copiesSlots
	incomplete.Settings = map[string]string{"hot_standby_feedback": "off"}
	standby := s.addStandbyServer(incomplete)
	s.lead()

	s.Do(1, "doctor", "lacks slot", "read its log")
	log, err := os.ReadFile(standby.LogFile())
	s.Check(err)
	if !strings.Contains(string(log), `requires "hot_standby_feedback"`) {
		t.Fatalf("the log does not name the setting:\n%s", log)
	}
	s.Check(standby.SetConf(t.Context(), map[string]string{"hot_standby_feedback": "on"}))
	(&pair{s, standby}).awaitCopy()
}

func TestOnlyAPromotionBringsTheRetentionSlotBack(t *testing.T) {
	t.Parallel()
	p := withStandby(newScene(t, options{pg: primaryOf(t, "18"), database: retains}))
	p.Do(0, "checkpoint save before")
	bridge := p.lead()
	p.awaitCopy()
	said := p.Do(0, "doctor")
	p.switchOver()
	p.AwaitQuery("1", retentionExists)
	bridge.AwaitOutput("replays_from")
	if want := "pending copy of slot " + p.Name + "_retain"; !strings.Contains(said, want) {
		t.Errorf("before the switchover, doctor did not say %q:\n%s", want, said)
	}
	p.CaughtUp()
	p.Do(0, "checkpoint save after")
	p.write("order")
	p.CaughtUp()
	p.Do(0, "replay --from after --dry-run", "1 to replay.")
	p.Do(1, "replay --from before --dry-run")

	p.Exec("SELECT pg_drop_replication_slot($1)", p.Name+"_retain")
	p.Exec("SELECT pg_terminate_backend($1)", p.walsender())
	bridge.AwaitOutput("the retention slot needs attention")
	p.AwaitQuery("0", retentionExists)
}

// promotedWithoutRetentionSlot returns a pair whose new primary no instance has met yet.
func promotedWithoutRetentionSlot(t *testing.T) *pair {
	p := withStandby(newScene(t, options{pg: primaryOf(t, "18"), database: retains}))
	bridge := p.lead()
	p.awaitCopy()
	bridge.Stop()
	p.switchOver()
	p.AwaitQuery("0", retentionExists)
	return p
}

func TestTheNextLeaderAfterAPromotionCreatesTheRetentionSlot(t *testing.T) {
	t.Parallel()
	for name, interrupt := range map[string]func(*site.Process, *netfault.Proxy){
		"the first is killed": func(first *site.Process, _ *netfault.Proxy) { first.Kill() },
		"the first loses its connections": func(first *site.Process, link *netfault.Proxy) {
			link.HangUp()
			link.Reset()
			first.AwaitState("waiting")
			first.Stop()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := promotedWithoutRetentionSlot(t)
			link := netfault.NewProxy(t, addressOf(p.pg))
			creates, release := link.HoldAt("pg_copy_logical_replication_slot")
			defer release()
			p.edit(addressOf(p.pg), link.Listener.Addr().String())
			first := p.Run()
			select {
			case <-creates:
			case <-time.After(site.Patience):
				t.Fatalf("no slot is copied:\n%s", first.Output())
			}
			interrupt(first, link)

			p.edit(link.Listener.Addr().String(), addressOf(p.pg))
			p.lead()
			p.AwaitQuery("1", retentionExists)
		})
	}
}

func TestARetentionSlotThatIsCopiedSlowlyIsLogged(t *testing.T) {
	t.Parallel()
	const longerThanTheWaitForConnections = 6 * time.Second
	p := promotedWithoutRetentionSlot(t)
	link := netfault.NewProxy(t, addressOf(p.pg))
	creates, release := link.HoldAt("pg_copy_logical_replication_slot")
	go func() {
		defer release()
		select {
		case <-creates:
			<-time.After(longerThanTheWaitForConnections)
		case <-t.Context().Done():
		}
	}()
	p.edit(addressOf(p.pg), link.Listener.Addr().String())
	p.lead().AwaitOutput("replays_from")
}

func TestAPromotedServerWithoutASpareSlotPublishes(t *testing.T) {
	t.Parallel()
	p := promotedWithoutRetentionSlot(t)
	p.Exec(`SELECT pg_create_physical_replication_slot('filler' || n)
		FROM generate_series(1, current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots)) n`)
	bridge := p.lead()
	bridge.AwaitOutput("there is no spare slot")

	p.Exec("SELECT pg_drop_replication_slot('filler1')")
	p.Exec("SELECT pg_terminate_backend($1)", p.walsender())
	p.AwaitQuery("1", retentionExists)
}

func TestAPromotedServerBehindAFullProxyPublishes(t *testing.T) {
	t.Parallel()
	p := promotedWithoutRetentionSlot(t)
	link := netfault.NewProxy(t, addressOf(p.pg))
	var streams atomic.Bool
	link.Mu.Lock()
	link.Carry = func(to net.Conn, chunk []byte, _ bool) error {
		if bytes.Contains(chunk, []byte("START_REPLICATION")) {
			streams.Store(true)
		}
		if opensWalsender := bytes.Contains(chunk, []byte("replication\x00database")); opensWalsender && streams.Load() {
			return nil
		}
		_, err := to.Write(chunk)
		return err
	}
	link.Mu.Unlock()
	p.edit(addressOf(p.pg), link.Listener.Addr().String())
	p.lead()
	p.AwaitQuery("0", retentionExists)
}

func TestOnlyAServerThatShouldHaveACopyIsUnsafe(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		version, keys string
		down, unsafe  bool
	}{
		"no copy":       {version: "18", unsafe: true},
		"down":          {version: "18", down: true},
		"Patroni":       {version: "18", keys: "slot_without_failover: true", unsafe: true},
		"Patroni on 16": {version: "16", keys: "slot_without_failover: true", unsafe: true},
		"Postgres 16":   {version: "16"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, options{pg: primaryOf(t, c.version), database: "keep: 1h, " + c.keys})
			standby := s.addStandbyServer(servers.StandbyOptions{Slot: "standby1"})
			if c.down {
				s.Check(standby.Stop("fast"))
			}
			bridge := s.lead()
			bridge.AwaitState("streaming", "pruned:") // which follows the check
			_, metrics := bridge.Get("/metrics")
			if got := strings.Contains(metrics, "walferry_failover_unsafe"); got != c.unsafe {
				t.Fatalf("the gauge exists: %t, want %t", got, c.unsafe)
			}
			if c.unsafe {
				awaitText(t, bridge, "/metrics", (&pair{s, standby}).unsafe(1))
			}
		})
	}
}
