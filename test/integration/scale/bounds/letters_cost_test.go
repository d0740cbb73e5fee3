//go:build speed

package bounds

import (
	"flag"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	letterRounds  = flag.Int("letter-rounds", 3, "how often TestCostOfClosedLetters measures each binary")
	letterPayload = flag.Int("letter-payload", 1000, "the size of a payload in TestCostOfClosedLetters, in bytes")
	letterRelease = flag.String("letter-release", "", "the path of a binary of 0.10.0, which is built otherwise")
)

// TestCostOfClosedLetters measures commands after an incident with 30,000 dead letters, in each
// store. Today's binary and that of 0.10.0 take turns on the same deployment.
func TestCostOfClosedLetters(t *testing.T) {
	release := *letterRelease
	if release == "" {
		release = site.Release(t, "da4b2144")
	}
	binaries := []struct{ name, path string }{{"0.10.0", release}, {"today", site.Binary(t)}}
	stores := map[string]func(*site.Site) site.Broker{"kafka": brokers.Kafka, "jetstream": brokers.JetStream, "postgres": brokers.Webhook}
	for store, broker := range stores {
		t.Run(store, func(t *testing.T) {
			d := newIncident(t, broker, 30_000, *letterPayload)
			if store == "kafka" {
				t.Logf("the topic has %.1f MB", d.topicBytes()/1e6)
			}
			samples := site.Samples{}
			inTurns := func(measure func() map[string]cost) {
				for range *letterRounds {
					for _, binary := range binaries {
						d.Binary = binary.path
						for name, c := range measure() {
							samples.Add(name+", MB read, "+binary.name, c.bytes/1e6)
							samples.Add(name+", CPU s, "+binary.name, c.cpu.Seconds())
							samples.Add(name+", wall s, "+binary.name, c.wall.Seconds())
						}
					}
				}
			}
			inTurns(d.next)
			if store == "kafka" { // JetStream deletes each message singly, which takes minutes
				d.Do(0, "dlq purge")
				inTurns(func() map[string]cost { return map[string]cost{"status after a purge": d.status(0)} })
			}
			samples.Log(t)
		})
	}
}
