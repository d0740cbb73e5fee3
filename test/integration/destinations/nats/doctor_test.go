package nats

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
)

func (w *world) findings() (all string) {
	found := w.broker().Check(w.t.Context(), &config.Config{Kafka: config.Kafka{MaxRecord: 1020 << 10}}, []string{w.name + ".*"})
	for _, f := range found.List {
		all += fmt.Sprintf("%s: %s %v\n", f.Status, f.Found, f.Err)
	}
	return all
}

func TestDoctorExplainsAStream(t *testing.T) {
	t.Parallel()
	type c = jetstream.StreamConfig
	for want, edit := range map[string]func(*c){
		"note: is on a single server; sync_interval is unknown": nil,
		"warning: has discard: old":                             func(c *c) { c.Discard, c.MaxMsgs = jetstream.DiscardOld, 10 },
		"warning: keeps only 1 messages for each subject":       func(c *c) { c.MaxMsgsPerSubject = 1 },
		"warning: is kept in memory":                            func(c *c) { c.Storage = jetstream.MemoryStorage },
		"warning: has persist_mode: async":                      func(c *c) { c.PersistMode, c.AllowAtomicPublish = jetstream.AsyncPersistMode, false },
		"warning: max_msg_size is 64KiB":                        func(c *c) { c.MaxMsgSize = 64 << 10 },
		"warning: is at least 80 % full":                        func(c *c) { c.MaxMsgs = 1 },
		"error: has interest retention and no consumer":         func(c *c) { c.Retention = jetstream.InterestPolicy },
		"error: is sealed, or has no_ack":                       func(c *c) { c.NoAck = true },
		"note: deletes what was consumed":                       func(c *c) { c.Retention = jetstream.WorkQueuePolicy },
		"note: only ":                                           func(c *c) { c.Subjects = []string{c.Name + ".order"} },
	} {
		w := shared(t)
		w.stream(edit)
		if strings.Contains(want, "full") {
			_, err := w.js.Publish(t.Context(), w.name+".order", nil)
			must(t, err)
		}
		got := w.findings()
		if faults := strings.Count(got, "warning: ") + strings.Count(got, "error: "); !strings.Contains(got, want) || (faults == 0) != strings.HasPrefix(want, "note") {
			t.Errorf("got\n%swant %s", got, want)
		}
	}
}

func TestDoctorExplainsACluster(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{Nodes: 3, Config: "max_payload: 512KB"})
	for replicas, want := range map[int]string{1: "warning: has only 1 of 3 replicas", 3: "note: has 3 replicas; sync_interval is unknown"} {
		w := on(t, w.NATSCluster)
		w.stream(func(c *jetstream.StreamConfig) { c.Replicas = replicas })
		if got := w.findings(); !strings.Contains(got, want) || !strings.Contains(got, "warning: max_payload is 512KiB") {
			t.Errorf("got\n%swant %s", got, want)
		}
	}
	must(t, w.Kill())
	w.site("", "", "").Do(1, "doctor", "connection refused", "sink.nats.url")
}
