//go:build speed

package age

import (
	"flag"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/aged"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

var (
	base     = flag.String("base", "", "the `path` of another walferry, whose start is measured too")
	perBatch = flag.Int("batch", 50, "checkpoints in each batch of the old topic; a bridge writes 1, but that takes long to prepare")
	rounds   = flag.Int("rounds", 5, "how often to measure each")
)

// TestTimes measures how long a new event waits, with a new checkpoint topic and with one of 500 MB. It checks only that each event is published.
func TestTimes(t *testing.T) {
	c := newCluster(t)
	c.address = c.kafka.Addr()
	young := c.deploy(t, 1, world.AtLeastOnce)
	old := c.deploy(t, 1, world.AtLeastOnce)
	aged.Fill(old.Site, 0)
	aged.Lengthen(old.Site, 500e6, *perBatch)
	t.Logf("the old topic has %d MB", old.topicBytes()/1e6)

	samples := map[string][]float64{}
	add := func(name string, value float64) { samples[name] = append(samples[name], value) }
	for range *rounds {
		ofYoung := young.measure()
		ofOld := old.measure()
		for step := range ofOld {
			add(step+", seconds with the new topic", ofYoung[step])
			add(step+", seconds with the old topic", ofOld[step])
			add(step+", old / new", ofOld[step]/ofYoung[step])
		}
		if *base != "" {
			old.Binary = *base
			p := old.Run()
			seconds := old.secondsToPublish(p)
			p.Stop()
			old.Binary = ""
			add("start, seconds of base with the old topic", seconds)
			add("start, this build / base", ofOld["start"]/seconds)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(samples)) {
		s := slices.Sorted(slices.Values(samples[name]))
		t.Logf("%s: %.2f (%.2f–%.2f)", name, s[len(s)/2], s[0], s[len(s)-1])
	}
}

func (d deployment) measure() map[string]float64 {
	seconds := map[string]float64{}
	leader := d.Run()
	seconds["start"] = d.secondsToPublish(leader)
	d.disconnect()
	seconds["reconnect"] = d.secondsToPublish(leader)
	standby := d.Run()
	standby.AwaitState("standby")
	leader.Kill()
	seconds["takeover"] = d.secondsToPublish(standby)
	standby.Stop()
	return seconds
}

func (d deployment) secondsToPublish(p *site.Process) float64 {
	began := time.Now()
	events := func() float64 {
		n, _ := p.Status()["events"].(float64)
		return n
	}
	before := events()
	d.Exec(site.InsertOutbox, "k", "1")
	for events() == before { // site.Await looks too rarely
		if time.Since(began) > site.Patience {
			d.T.Fatal("the event is not published")
		}
		<-time.After(20 * time.Millisecond)
	}
	seconds := time.Since(began).Seconds()
	d.CaughtUp()
	return seconds
}
