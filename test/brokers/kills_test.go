package brokers

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	bridgeKills = flag.Int("bridge-kills", 3, "how often TestKills kills the bridge")
	brokerKills = flag.Int("broker-kills", 1, "how often TestKills kills the broker")
)

func TestKills(t *testing.T) {
	onEachBroker(t, true, func(s *scene) {
		s.setUp("", "")
		load, random, bridge := s.Load(site.InsertOutbox, 200), rand.New(rand.NewPCG(1, 2)), s.Run()
		kills := *bridgeKills + *brokerKills
		for _, kill := range random.Perm(kills) {
			publishes(s, bridge)
			<-time.After(time.Duration(random.IntN(1000)) * time.Millisecond) // anywhere between two checkpoints
			if kill < *brokerKills {
				s.crash()
			} else {
				bridge.Kill()
				bridge = s.Run()
			}
		}
		publishes(s, bridge)
		load.Stop()
		s.CaughtUp()
		proof := load.Prove(s.bodies)
		if s.deduplicates && len(proof.Duplicated) > 0 {
			s.T.Errorf("got %v, want no duplicates", proof)
		}
	})
}

// publishes waits until the broker acknowledges more events.
func publishes(s *scene, bridge *site.Process) {
	before, _ := bridge.Status()["events"].(float64)
	site.Await(s.T, "acknowledgements", func() error {
		status := bridge.Status()
		if events, _ := status["events"].(float64); events > before {
			return nil
		}
		if bridge.Ended() {
			s.T.Fatal("the bridge has ended")
		}
		return fmt.Errorf("got %v", status)
	})
}
