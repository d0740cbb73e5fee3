package oncall

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func awaitUnsafe(bridge *site.Process, server, want string) {
	bridge.T.Helper()
	site.Await(bridge.T, "the gauge of "+server, func() error {
		if got := bridge.Metric(fmt.Sprintf(`walferry_failover_unsafe{database="shop",server=%q}`, server)); got != want {
			return fmt.Errorf("got %q, want %s", got, want)
		}
		return nil
	})
}

func TestDoctorNotesRetainBesideSlotWithoutFailover(t *testing.T) {
	t.Parallel()
	const note = "is set beside slot_without_failover"
	for _, version := range []string{"15", "18"} {
		t.Run(version, func(t *testing.T) {
			s := newScene(t, options{pg: primaryOf(t, version), database: retains + ", slot_without_failover: true"})
			bridge := s.lead()
			s.Do(0, "doctor", note, "remove retain", s.Name+"_retain")

			s.edit(retains+", ", "")
			bridge.Reload("applied")
			s.Exec("SELECT pg_drop_replication_slot($1)", s.Name+"_retain")
			s.CaughtUp()
			if said := s.Do(0, "doctor"); strings.Contains(said, note) {
				t.Errorf("the note stays without retain:\n%s", said)
			}
		})
	}
}

func TestTheAddressForReplicasAsASecondHost(t *testing.T) {
	t.Parallel()
	const advice = "as a second host"
	s := newScene(t, options{pg: primaryOf(t, "18"), database: "slot_without_failover: true"})
	standby := s.addStandbyServer(servers.StandbyOptions{Slot: "standby1"})
	s.edit(","+addressOf(standby), "")
	s.Do(0, "doctor", advice)

	replicas := netfault.NewProxy(t, addressOf(s.pg))
	address := replicas.Listener.Addr().String()
	s.edit(addressOf(s.pg), addressOf(s.pg)+","+address)
	bridge := s.lead()
	s.Do(0, "doctor", advice, "leads to the primary")

	replicas.SetUpstream(servers.HeldAddr(t))
	s.Do(0, "doctor", address+" is not checked")
	if _, metrics := bridge.Get("/metrics"); strings.Contains(metrics, "walferry_failover_unsafe") {
		t.Error("there is a gauge, although no standby server was reached")
	}

	replicas.SetUpstream(addressOf(standby))
	s.Do(1, "doctor", address+" lacks slot")
	awaitUnsafe(bridge, address, "1")
}

func TestDoctorNotesACopyThatNoAlertCovers(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{pg: primaryOf(t, "15"), database: "slot_without_failover: false"})
	standby := s.addStandbyServer(servers.StandbyOptions{Slot: "standby1"})
	s.Check(standby.Stop("fast"))
	slot := "/pg_replslot/" + s.Name
	s.Check(exec.CommandContext(t.Context(), "cp", "-Rp", s.pg.DataDir()+slot, standby.DataDir()+slot).Run()) // as Patroni does
	s.Check(standby.Start(t.Context()))
	bridge := s.lead()
	s.Do(0, "doctor", "has a copy", "set slot_without_failover")

	s.edit("slot_without_failover: false", "slot_without_failover: true")
	bridge.Reload("applied")
	awaitUnsafe(bridge, addressOf(standby), "0")
}
