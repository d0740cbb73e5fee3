//go:build patroni

package patroni

import (
	"fmt"
	"strings"
	"testing"
)

// The recipe of version 0.8.0.
const (
	ignoresBothSlots = `ignore_slots:
- {name: walferry_shop, type: logical, database: shop, plugin: pgoutput}
- {name: walferry_shop_retain, type: logical, database: shop, plugin: pgoutput}`
	copiesBothSlots = `slots:
  walferry_shop: {type: logical, database: shop, plugin: pgoutput}
  walferry_shop_retain: {type: logical, database: shop, plugin: pgoutput}`
	withoutFailover = "slot_without_failover: true"
)

func TestUpgrade(t *testing.T) {
	onEachVersion(t, func(s *stack, _ string) {
		s.patroniCopies = true
		s.editConfig(ignoresBothSlots)
		s.configure(withoutFailover, retain)
		s.start()
		s.editConfig(copiesBothSlots)
		s.awaitTrue(s.on(s.standby()), "count(*) = 2 FROM pg_replication_slots WHERE slot_type = 'logical'")
		s.Do(0, "doctor", "is set beside slot_without_failover")

		before := s.history()
		s.followUpgradeGuide()
		s.awaitCopy()
		s.expectRestarts(before, false)
		if said := s.Do(0, "doctor", "has a copy"); strings.Contains(said, "_retain") {
			s.T.Errorf("doctor still names the retention slot:\n%s", said)
		}

		reinitAfterMuchWAL(s)
		s.awaitCopy()
		s.switchOver()
		s.awaitDelivery()
		s.awaitCopy()
		s.expectRestarts(before, true)
		for node := range 2 {
			s.on(node).AwaitQuery(s.Name, "SELECT string_agg(slot_name, ' ') FROM pg_replication_slots WHERE slot_type = 'logical'")
		}
		s.prove()
		s.expectReplaysFromTheTable()
	})
}

func (s *stack) followUpgradeGuide() {
	steps := s.blocks("../reference/earlier-versions.md", "Patroni", 2)
	s.configure(withoutFailover)
	for _, p := range s.instances {
		s.Env = []string{"SITE_ADMIN=" + p.Admin}
		s.Do(0, "reload")
	}
	s.Env = nil
	s.editConfig(steps[0], "--set", fmt.Sprintf("slots.%s_retain=null", s.Name))
	for node := range 2 {
		s.on(node).Exec(steps[1])
	}
}

func (s *stack) expectReplaysFromTheTable() {
	s.Write("a1")
	s.CaughtUp()
	s.Do(0, "replay --key a --to stdout", `\"a1\"`)
	s.Do(0, "replay --from-table --since 1h --to stdout", `\"a1\"`)
	s.Do(1, "replay --since 1m --to stdout", "retain")
}
