package age

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/commands/doctor"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/aged"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
	"github.com/walferry/walferry/sink/kafka/compacted"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// The subtests take turns, because they share the count of bytes.
func TestTopic(t *testing.T) {
	c := newCluster(t)
	t.Run("one database", func(t *testing.T) { fetchesOnce(c.deploy(t, 1, world.AtLeastOnce)) })
	t.Run("exactly once", func(t *testing.T) { fetchesOnce(c.deploy(t, 1, world.ExactlyOnce)) })
	t.Run("fifty databases", func(t *testing.T) { fetchesOnce(c.deploy(t, 50, world.AtLeastOnce)) })
	t.Run("advice", c.doctorShrinksIt)
	t.Run("tombstones", c.tombstonesTakeNoMemory)
	t.Run("absence", c.anAbsenceHidesNoTombstone)
	t.Run("marker", c.aReadSeesEachAnsweredCommit)
	t.Run("quota", c.aQuotaOnlyDelaysTheStart)
}

// expectFetched fails if Kafka sends more during do than so many times the size of the checkpoint topic.
func (d deployment) expectFetched(what string, most float64, do func()) {
	d.T.Helper()
	before := d.sent.Load()
	do()
	size := d.topicBytes()
	times := float64(d.sent.Load()-before) / float64(size)
	d.T.Logf("%s: %.2f times %d MB", what, times, size/1e6)
	if times > most {
		d.T.Errorf("%s fetches more than %.1f times the topic", what, most)
	}
}

func fetchesOnce(d deployment) {
	aged.Fill(d.Site, 50-d.databases)
	aged.Lengthen(d.Site, 30e6, 100)
	var leader *site.Process
	d.expectFetched("run", 1.5, func() {
		leader = d.Run()
		d.publish()
		d.awaitAudits(leader)
	})
	for _, command := range []string{"status", "doctor", "reload", "prune --keep 1h", "audit"} {
		d.expectFetched(command, 1.5, func() { d.Do(0, command) })
	}
	d.expectFetched("a reconnect", 0.1, func() {
		d.disconnect()
		d.publish()
	})
	d.Run().AwaitState("standby")
	d.expectFetched("a takeover", 0.1, func() {
		leader.Kill()
		d.publish()
	})
}

// finding returns the check of doctor with that name, or the zero value.
func (d deployment) finding(name string, flags ...string) doctor.Check {
	p := d.Start(append([]string{"doctor", "--json"}, flags...)...)
	p.Wait()
	var checks []doctor.Check
	d.Check(json.Unmarshal([]byte(p.Stdout()), &checks))
	if i := slices.IndexFunc(checks, func(c doctor.Check) bool { return c.Name == name }); i >= 0 {
		return checks[i]
	}
	return doctor.Check{}
}

func (c *cluster) doctorShrinksIt(t *testing.T) {
	managed := c.deploy(t, 1, world.ExactlyOnce, "segment.bytes=52428800", "segment.ms=14400000")
	if got := managed.finding("checkpoint topic"); got.Name != "" {
		t.Errorf("with the smallest segments of a managed cluster: got %+v", got)
	}
	if got := managed.finding("delete.retention.ms"); got.Status != doctor.Note {
		t.Errorf("with exactly_once: got %+v, want a note", got)
	}

	d := c.deploy(t, 1, world.AtLeastOnce)
	d.Do(0, "doctor", "kafka-configs.sh")
	aged.Lengthen(d.Site, 110e6, 100)
	found := d.finding("checkpoint topic")
	if found.Status != doctor.Warning || len(found.Cure) != 1 {
		t.Fatalf("with %d bytes: got %+v, want a warning with a command", d.topicBytes(), found)
	}
	_, err := c.kafka.Tool(t.Context(), "kafka.admin.ConfigCommand", strings.Fields(found.Cure[0].Text)[3:]...) // Tool names the server
	d.Check(err)
	d.Run()
	site.Await(t, "compaction", func() error {
		d.publish()
		if size := d.topicBytes(); size > 1e6 {
			return fmt.Errorf("the topic has %d MB", size/1e6)
		}
		return nil
	})
	if got := d.finding("checkpoint topic"); got.Name != "" {
		t.Errorf("after the command: got %+v", got)
	}
}

func (c *cluster) tombstonesTakeNoMemory(t *testing.T) {
	d := c.deploy(t, 1, world.AtLeastOnce)
	aged.Fill(d.Site, 0)
	p := d.Run()
	d.awaitAudits(p)
	// The goal of the next collection follows the live heap. Each scrape makes garbage, and so brings that collection nearer.
	heap := func() float64 {
		var goals []float64
		for range 300 {
			goal, err := strconv.ParseFloat(p.Metric("go_memstats_next_gc_bytes"), 64)
			d.Check(err)
			goals = append(goals, goal)
		}
		t.Logf("heap goal %.1f MB, resident %s bytes", slices.Min(goals)/1e6, p.Metric("process_resident_memory_bytes"))
		return slices.Min(goals)
	}
	d.Do(0, "pause")
	before := heap()
	d.Do(0, "resume")
	p.AwaitState("streaming")

	const minutes = 365 * 24 * 60
	began := time.Now().AddDate(-2, 0, 0)
	aged.Append(d.Site, 2*minutes, 64<<10, func(i int) (string, []byte) {
		key := aged.IndexKey(d.key(), began.Add(time.Duration(i/2)*time.Minute))
		if i%2 == 1 {
			return key, nil
		}
		return key, []byte("{}")
	})
	d.Do(0, "pause") // the instance has then read them all
	if after := heap(); after > 1.2*before {
		t.Errorf("the heap has grown to %.2f times its size", after/before)
	}
}

func (c *cluster) anAbsenceHidesNoTombstone(t *testing.T) {
	d := c.deploy(t, 1, world.AtLeastOnce, "segment.ms=100", "delete.retention.ms=500", "min.cleanable.dirty.ratio=0")
	p := d.Run()
	d.Do(0, "pause")
	p.AwaitState("paused")
	p.Signal(syscall.SIGSTOP)
	writeOther := func(bytes int) {
		aged.Append(d.Site, 1, 1e6, func(int) (string, []byte) { return "other/slot/value", make([]byte, bytes) })
	}
	writeOther(500e3) // it answers a fetch that waits
	pause := state.PauseKey.Of(d.key())
	aged.Append(d.Site, 1, 1e6, func(int) (string, []byte) { return pause, nil })
	site.Await(t, "the tombstone to expire", func() (err error) {
		writeOther(1)
		brokers.ReadKafka(t, []string{c.kafka.Addr()}, brokers.Topic(d.Name), func(r *kgo.Record) {
			if string(r.Key) == pause {
				err = fmt.Errorf("the key is at offset %d", r.Offset)
			}
		})
		return err
	})
	p.Signal(syscall.SIGCONT)
	d.publish()
}

// A bridge confirms an LSN as soon as its commit is answered. A reader that still got the checkpoint before would report a gap.
func (c *cluster) aReadSeesEachAnsweredCommit(t *testing.T) {
	ctx := t.Context()
	readers := compacted.NewReaders()
	defer readers.Close()
	cfg := checkpointtopic.Config{
		Client: []kgo.Opt{kgo.SeedBrokers(c.kafka.Addr())}, Topic: "markers", Key: "a/s", TransactionalID: "markers",
		Create: kafkaclient.Creation{Allowed: true}, Sharing: compacted.Sharing{Readers: readers, Access: "test"},
	}
	store, err := checkpointtopic.Open(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	for i := range 500 {
		want := strconv.Itoa(i)
		if err := store.Write(ctx, state.Values{cfg.Key: []byte(want)}); err != nil {
			t.Fatal(err)
		}
		if got, err := checkpointtopic.Read(ctx, cfg); err != nil || string(got[cfg.Key]) != want {
			t.Fatalf("got %q and %v, want the checkpoint %s", got, err, want)
		}
	}
}

func (c *cluster) aQuotaOnlyDelaysTheStart(t *testing.T) {
	d := c.deploy(t, 1, world.AtLeastOnce)
	aged.Lengthen(d.Site, 30e6, 100)
	world.ReplaceInFile(t, d.Path, "kafka: {", "kafka: {client_id: throttled, ")
	_, err := c.admin.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: []kadm.ClientQuotaEntityComponent{{Type: "client-id", Name: new("throttled")}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: 1 << 20}},
	}})
	d.Check(err)
	d.expectFetched("run", 1.5, func() {
		p := d.Run()
		d.publish()
		if !strings.Contains(p.Output(), "`walferry doctor`") || strings.Contains(p.Output(), "repair the server") {
			t.Error("the log must advise doctor, and not blame the server")
		}
	})
	if got := d.finding("checkpoint topic", "--timeout", "5s"); got.Status != doctor.Note || len(got.Cure) != 1 {
		t.Errorf("without the time to read the topic: got %+v, want a note with a command", got)
	}
}
