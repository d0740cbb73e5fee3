package kafkastore

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A marker ends everything that its producer has open in the partition, including an earlier transaction that hung. Brokers and consumers
// read it like that, so we must too.
func TestAMarkerEndsWhatHungBeforeIt(t *testing.T) {
	cfg := Config{Topic: checkpointTopic, Key: checkpointKey}
	record := func(offset, producer int64, control bool, key, value string) *kgo.Record {
		return &kgo.Record{
			Offset: offset, ProducerID: producer, Key: []byte(key), Value: []byte(value),
			Attrs: kgo.NewRecordAttrs(kgo.RecordAttrsOpts{Transactional: true, Control: control}),
		}
	}
	commit, abort := "\x00\x00\x00\x01", "\x00\x00\x00\x00"
	for _, c := range []struct{ name, marker, want string }{
		{"that is committed with the writer's first record", commit, "hung"},
		{"that is aborted with it", abort, "before"},
	} {
		t.Run(c.name, func(t *testing.T) {
			read := &contents{cfg: cfg, last: 4, at: -1, latest: map[string]*kgo.Record{}, open: map[int64]map[string]*kgo.Record{}}
			for _, r := range []*kgo.Record{
				record(0, 7, false, checkpointKey, "before"),
				record(1, 7, true, commit, ""),
				record(2, 7, false, checkpointKey, "hung"), // and has no marker
				record(3, 8, false, checkpointKey, "another's, open"),
				record(4, 7, false, checkpointKey+sessionKey, "{}"),
				record(5, 7, true, c.marker, ""),
				record(6, 8, true, commit, ""), // later than all that counts
			} {
				read.add(r)
			}
			if got := string(read.latest[checkpointKey].Value); got != c.want || !read.settled() {
				t.Errorf("the checkpoint is %q, settled %t; want %q", got, read.settled(), c.want)
			}
		})
	}
}

// If two producers write one key, which should not happen, the record counts that compaction would keep.
func TestTheLaterRecordCounts(t *testing.T) {
	marker := func(offset, producer int64) *kgo.Record {
		return &kgo.Record{Offset: offset, ProducerID: producer, Key: []byte{0, 0, 0, 1}, Attrs: kgo.NewRecordAttrs(kgo.RecordAttrsOpts{Control: true, Transactional: true})}
	}
	value := func(offset, producer int64, value string) *kgo.Record {
		return &kgo.Record{Offset: offset, ProducerID: producer, Key: []byte(checkpointKey), Value: []byte(value), Attrs: kgo.NewRecordAttrs(kgo.RecordAttrsOpts{Transactional: true})}
	}
	c := &contents{cfg: Config{Key: checkpointKey}, last: 9, latest: map[string]*kgo.Record{}, open: map[int64]map[string]*kgo.Record{}}
	for _, r := range []*kgo.Record{value(1, 1, "earlier"), value(2, 2, "later"), marker(3, 2), marker(4, 1)} {
		c.add(r)
	}
	if got := string(c.latest[checkpointKey].Value); got != "later" {
		t.Errorf("got %q", got)
	}
}

// slowConn needs a second for each 50 kB that it reads.
type slowConn struct{ net.Conn }

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	<-time.After(time.Duration(n) * time.Second / 50_000)
	return n, err
}

// Each attempt begins at the start of the topic, so a limit on the whole time would keep a bridge from ever starting.
func TestALongTopicIsReadOverASlowNetwork(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		t.Cleanup(func() { <-time.After(time.Minute) }) // a closed slowConn may still wait
		writer := r.open()
		for range 60 {
			r.write(writer, one(strings.Repeat("x", 50_000)))
		}
		r.write(writer, one("last"))
		writer.Close()

		cfg, _ := r.config(kgo.FetchMaxPartitionBytes(100_000), kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := r.network.DialContext(ctx, network, addr)
			return slowConn{conn}, err
		}))
		began := time.Now()
		values, err := Read(t.Context(), cfg)
		if took := time.Since(began); err != nil || string(values[checkpointKey]) != "last" || took < openTimeout {
			t.Errorf("Read: got %.10q and %v after %s, want the last value after more than %s", values[checkpointKey], err, took, openTimeout)
		}
		if got := r.openWith(cfg).Values()[checkpointKey]; string(got) != "last" {
			t.Errorf("Open: got %.10q, want the last value", got)
		}
	})
}

func TestSilenceEndsTheReadingOfTheTopic(t *testing.T) {
	for name, read := range map[string]func(context.Context, Config) error{
		"Read": func(ctx context.Context, cfg Config) error { _, err := Read(ctx, cfg); return err },
		"Open": func(ctx context.Context, cfg Config) error { _, err := Open(ctx, cfg); return err },
	} {
		t.Run(name, func(t *testing.T) {
			onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
				r.write(r.open(), one("stored"))
				cfg, muted := r.config()
				r.kafka.ControlKey(int16(kmsg.Fetch), func(kmsg.Request) (kmsg.Response, error, bool) {
					muted.Store(true)
					return nil, nil, false
				})
				began := time.Now()
				err := read(t.Context(), cfg)
				if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took > openTimeout+2*time.Second {
					t.Errorf("got %v after %s, want a timeout after %s", err, took, openTimeout)
				}
			})
		})
	}
}
