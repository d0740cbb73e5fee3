package compat

import (
	"regexp"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

const consumersBucket = "KV_walferry_consumers"

type jetStreamGroup struct{ d deployment }

func newJetStreamGroup(t *testing.T) group {
	d := newWorld(t).onJetStream()
	deadLetters := jetstream.StreamConfig{Name: "billing_dead", Subjects: []string{"billing.dead"}}
	must(d.js.CreateStream(t.Context(), deadLetters))(t)
	return group{d.world, jetStreamGroup{d}}
}

func (j jetStreamGroup) address() string { return j.d.url }

func (j jetStreamGroup) state() string {
	bucket := must(j.d.js.KeyValue(j.d.Context(), "walferry_consumers"))(j.d.T)
	return string(must(bucket.Get(j.d.Context(), "billing.shop.events"))(j.d.T).Value())
}

func (j jetStreamGroup) dump() map[string][]message {
	all := map[string][]message{}
	for _, stream := range []string{"walferry", "billing_dead", consumersBucket} {
		all[stream] = j.d.messages(stream)
	}
	return all
}

var newestField = regexp.MustCompile(`"newest":"[^"]*"`)

// restore moves the time in the position, because a group refuses messages that were stored after it has passed them.
func (j jetStreamGroup) restore(all map[string][]message) {
	j.d.restoreStream("walferry", all["walferry"])
	j.d.restoreStream("billing_dead", all["billing_dead"])
	now := `"newest":"` + time.Now().UTC().Format(time.RFC3339Nano) + `"`
	positions := all[consumersBucket]
	for i := range positions {
		positions[i].Data = newestField.ReplaceAll(positions[i].Data, []byte(now))
	}
	j.d.restoreStream(consumersBucket, positions)
}

func TestConsumerOnJetStreamIsUpgradedAndRolledBack(t *testing.T) {
	testGroupIsUpgradedAndRolledBack(t, newJetStreamGroup)
}

func TestRecordedConsumerOnJetStream(t *testing.T) {
	testRecordedGroup(t, "jetstream", newJetStreamGroup,
		`"sequence"`, `"finished"`, `"newest"`, `"owner"`, `"lease_ms"`, `"note"`)
}
