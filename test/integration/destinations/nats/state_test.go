package nats

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/nats/natsstate"
)

func TestCrashBetweenTheKeysOfOneWrite(t *testing.T) {
	t.Parallel()
	const key = "shop/slot"
	order := []string{key + "/unreadable/x", key + "/streak/1", key + "/t/new", key + "/end/stream:s", key + "/t/old", key}
	for written := range order {
		w, between := shared(t), new(wire)
		b := w.broker()
		b.Dial = between.dial
		first, err := natsstate.Store{Broker: b}.Acquire(t.Context(), "7000")
		must(t, err)
		defer first.Close()
		want, next := state.Values{key: []byte("old"), key + "/t/old": []byte("old")}, state.Values{}
		must(t, first.Write(t.Context(), maps.Clone(want)))
		for i, k := range order {
			next[k] = []byte("new")
			if strings.HasSuffix(k, "/old") {
				next[k] = nil
			}
			if i < written {
				want[k] = next[k]
			}
		}
		maps.DeleteFunc(want, func(_ string, value []byte) bool { return value == nil })

		ctx, crash := context.WithCancel(t.Context())
		late, sent := make(chan func(), 1), 0
		between.set(func() {
			between.up = func(frame []byte, send func()) bool {
				if bytes.HasPrefix(frame, []byte("HPUB $KV.")) {
					if sent++; sent == written+1 {
						late <- send
						crash()
					}
				}
				return sent <= written
			}
		})
		if first.Write(ctx, next) == nil {
			t.Fatal("the Write has succeeded")
		}
		store := natsstate.Store{Broker: w.broker()}
		second, err := store.Acquire(t.Context(), "7000")
		must(t, err)
		second.Close()
		answer := between.catch(&between.down, `{"`)
		receive(t, late)() // it is fenced
		receive(t, answer)
		got, err := store.Read(t.Context())
		must(t, err)
		if !maps.EqualFunc(got, want, bytes.Equal) || !maps.EqualFunc(second.Values(), want, bytes.Equal) {
			t.Errorf("after %d keys: got %q, then %q, want %q", written, second.Values(), got, want)
		}
	}
}

func TestBucketIsAKeyValueBucket(t *testing.T) {
	t.Parallel()
	w := shared(t)
	store, values := natsstate.Store{Broker: w.broker()}, state.Values{}
	writer, err := store.Acquire(t.Context(), "7000")
	must(t, err)
	defer writer.Close()
	for i := range 100 { // more than are read one by one
		values[fmt.Sprint("shop/slot/t/", i)] = bytes.Repeat([]byte{byte(i)}, 40<<10)
	}
	must(t, writer.Write(t.Context(), values))
	if got, err := store.Read(t.Context()); err != nil || !maps.EqualFunc(got, values, bytes.Equal) {
		t.Errorf("got %d of %d values, and %v", len(got), len(values), err)
	}
	kv, err := w.js.KeyValue(t.Context(), w.name+"_checkpoints")
	must(t, err)
	entry, err := kv.Get(t.Context(), "v1.shop/slot.values.shop/slot/t/7")
	must(t, err)
	if entry.Value()[0] != 7 {
		t.Errorf("a client gets %q", entry.Value()[:1])
	}
}

func TestBucketThatExpiresIsRefused(t *testing.T) {
	t.Parallel()
	w := shared(t)
	_, err := w.js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: w.name + "_checkpoints", TTL: time.Hour})
	must(t, err)
	s := w.site("", "", "")
	s.Do(1, "init", "deletes what is older than 1h0m0s")
	s.Do(1, "doctor", "deletes what is older than 1h0m0s")
}

func TestDeletedLettersCountAsExpired(t *testing.T) {
	t.Parallel()
	w := shared(t)
	w.stream(nil)
	d, seen := w.database("shop", "shop/slot"), map[int64]string{}
	changed := func(step string) {
		t.Helper()
		n, err := state.Expired(t.Context(), d.Letters)
		must(t, err)
		if seen[n] != "" || (n == 0) != (len(seen) == 0) {
			t.Errorf("%s: got %d, after %v", step, n, seen)
		}
		seen[n] = step
	}
	add := func() {
		writer := d.Letters.Writer()
		defer writer.Close()
		must(t, writer.Add(t.Context(), open(t, w.broker(), w.config()), &state.Letter{ID: "1"}, time.Now(), func(error) {}))
	}
	add()
	changed("added")
	stream, err := w.js.Stream(t.Context(), w.name+"_letters")
	must(t, err)
	must(t, stream.Purge(t.Context()))
	changed("purged")
	must(t, w.js.DeleteStream(t.Context(), w.name+"_letters"))
	changed("deleted")
	add()
	changed("created again")
}

func TestDoctorNamesABucketThatKeepsDeletedKeys(t *testing.T) {
	t.Parallel()
	w := shared(t)
	store := natsstate.Store{Broker: w.broker()}
	_, err := w.js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: store.Broker.CheckpointBucket, History: 5})
	must(t, err)
	bucket, err := w.js.Stream(t.Context(), "KV_"+store.Broker.CheckpointBucket)
	must(t, err)
	for _, corrected := range []bool{false, true} {
		if corrected {
			cfg := bucket.CachedInfo().Config
			cfg.AllowMsgTTL = true
			cfg.MaxMsgsPerSubject = 1
			_, err = w.js.UpdateStream(t.Context(), cfg)
			must(t, err)
		}
		must(t, state.Put(t.Context(), store, "shop/slot/t/old", nil))
		marker, err := bucket.GetLastMsgForSubject(t.Context(), "$KV."+store.Broker.CheckpointBucket+".v1.shop/slot.values.shop/slot/t/old")
		must(t, err)
		expires := marker.Header.Get(jetstream.MsgTTLHeader) != ""
		found := fmt.Sprint(store.Check(t.Context(), "7000", finding.Broker{Answered: true}))
		if expires != corrected || strings.Contains(found, "allow_msg_ttl") == corrected {
			t.Errorf("corrected: %t; the marker expires: %t; got %s", corrected, expires, found)
		}
	}
}
