package compat

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/site"
)

// records returns the committed records of one of the world's topics. It waits for the transactions that are open.
func (w *world) records(topic string) (all []*kgo.Record) {
	w.Helper()
	topic = w.prefix + topic
	ctx, cancel := context.WithTimeout(w.Context(), site.Patience)
	defer cancel()
	client := must(kgo.NewClient(kgo.SeedBrokers(must(kafkaAddr())(w.T)), kgo.ConsumeTopics(topic), kgo.FetchMaxWait(100*time.Millisecond),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords()))(w.T)
	defer client.Close()
	ends := must(kadm.NewClient(client).ListEndOffsets(ctx, topic))(w.T)
	if errors.Is(ends.Error(), kerr.UnknownTopicOrPartition) {
		return nil
	}
	check(w.T, ends.Error())
	for next := int64(0); next < ends[topic][0].Offset; {
		fetches := client.PollFetches(ctx)
		check(w.T, fetches.Err())
		for _, r := range fetches.Records() {
			next = r.Offset + 1
			if !r.Attrs.IsControl() {
				all = append(all, r)
			}
		}
	}
	return all
}

func header(r *kgo.Record, name string) string {
	for _, h := range r.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}

// state returns the values of the checkpoint topic, by what follows stateKey in their keys.
func (w *world) state() map[string]string {
	w.Helper()
	values := map[string]string{}
	for _, r := range w.records("state") {
		key := strings.TrimPrefix(string(r.Key), w.stateKey())
		values[key] = string(r.Value)
		if r.Value == nil {
			delete(values, key)
		}
	}
	return values
}

// store writes a value to the checkpoint topic.
func (w *world) store(key, value string) {
	w.Helper()
	w.produce("state", &kgo.Record{Key: []byte(w.stateKey() + key), Value: []byte(value)})
}

func (w *world) produce(topic string, r *kgo.Record) {
	w.Helper()
	r.Topic = w.prefix + topic
	check(w.T, must(kafkaClient())(w.T).ProduceSync(w.Context(), r).FirstErr())
}

func (w *world) createTopic(topic, cleanup string) {
	w.Helper()
	admin := kadm.NewClient(must(kafkaClient())(w.T))
	settings := map[string]*string{"cleanup.policy": &cleanup, "retention.ms": new("-1")}
	must(admin.CreateTopic(w.Context(), 1, 1, settings, w.prefix+topic))(w.T)
}

// delivered requires that the topic of the events has these, each once and with its payload, and those of a key in this order.
func (w *world) delivered(ids ...string) {
	w.Helper()
	got, want := map[string]string{}, map[string]string{}
	for _, r := range w.records("events") {
		id := header(r, "id")
		got[string(r.Key)] += " " + id
		if string(r.Value) != payload(id) {
			w.Errorf("event %.20s: got the payload %s, want %s", id, r.Value, payload(id))
		}
	}
	for _, id := range ids {
		want[id[:1]] += " " + id
	}
	if !maps.Equal(got, want) {
		w.Fatalf("got the events %v, want %v", got, want)
	}
}

// deadLetters requires that v lists the dead letters with these ids.
func (w *world) deadLetters(v *version, want ...string) {
	w.Helper()
	if got := texts(w.ok(v, "dlq", "list", "--json"), ".id"); !slices.Equal(got, want) {
		w.Fatalf("%s lists the dead letters %q, want %q", v.name, got, want)
	}
}

// texts returns the strings at a path of JSON values.
func texts(json, path string) (all []string) {
	eachLeaf(json, func(at string, value any) {
		if at == path {
			all = append(all, value.(string))
		}
	})
	return all
}
