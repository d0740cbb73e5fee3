package checkpointtopic

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/sink/kafka/compacted"
)

// slowConn needs a second for each 50 kB that it reads.
type slowConn struct{ net.Conn }

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	<-time.After(time.Duration(n) * time.Second / 50_000)
	return n, err
}

// A limit on the whole time would keep a command from ever reading such a topic.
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

// The brokers answer a commit when the transaction's state is PrepareCommit, and write the marker later.
func TestReadWaitsOnlyForTheMarkerOfACommit(t *testing.T) {
	for _, c := range []struct {
		state  string // "": the brokers do not tell
		marker time.Duration
		want   string
	}{
		{"PrepareCommit", 10 * time.Second, "2"},
		{"Ongoing", time.Second, "1"},
		{"", time.Second, "2"},
		{"", 10 * time.Second, "1"},
	} {
		t.Run(c.state+" "+c.marker.String(), func(t *testing.T) {
			onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
				writer := r.open()
				r.write(writer, one("1"))
				if err := writer.produce(t.Context(), one("2")); err != nil {
					t.Fatal(err)
				}
				listed := kmsg.ListTransactionsResponseTransactionState{ProducerID: writer.last.Producer, TransactionState: c.state}
				r.kafka.ControlKey(int16(kmsg.ListTransactions), func(request kmsg.Request) (kmsg.Response, error, bool) {
					r.kafka.KeepControl()
					response := request.ResponseKind().(*kmsg.ListTransactionsResponse)
					if c.state != "" {
						response.TransactionStates = append(response.TransactionStates, listed)
					}
					return response, nil, true
				})
				committed := make(chan error)
				time.AfterFunc(c.marker, func() { committed <- writer.Client.EndTransaction(t.Context(), kgo.TryCommit) })

				cfg, _ := r.config()
				values, err := Read(t.Context(), cfg)
				if got := string(values[checkpointKey]); err != nil || got != c.want {
					t.Errorf("got the checkpoint %q and %v, want %q", got, err, c.want)
				}
				if err := <-committed; err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

func TestOpenDoesNotTakeTheCheckpointOfItsSuccessor(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		frozen := r.open()
		r.write(r.open(), one("the successor's"))
		if values, err := frozen.cfg.readThrough(t.Context(), frozen.last); !errors.Is(err, checkpoint.ErrFenced) {
			t.Errorf("got %q and %v, want ErrFenced", values, err)
		}
	})
}

func TestOpenFailsIfAnotherRecordHasTheOffsetOfItsOwn(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		writer := r.open()
		lost := writer.last
		lost.Producer++
		if values, err := writer.cfg.readThrough(t.Context(), lost); err == nil || !strings.Contains(err.Error(), "is not there") {
			t.Errorf("got %q and %v, want a missing record", values, err)
		}
	})
}

func TestFollowersShareTheirRequests(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		const followers, writes = 50, 10
		writer := r.open()
		ctx := t.Context()
		readers := compacted.NewReaders()
		defer readers.Close()
		cfg, _ := r.config()
		cfg.Sharing.Readers = readers
		cfg.Sharing.Access = "the same"
		var fetches atomic.Int64
		r.kafka.ControlKey(int16(kmsg.Fetch), func(kmsg.Request) (kmsg.Response, error, bool) {
			fetches.Add(1)
			return nil, nil, false
		})

		go func() { // this one never returns for more
			_ = Await(ctx, cfg, func(map[string][]byte) bool { <-ctx.Done(); return true })
		}()
		var following sync.WaitGroup
		for range followers {
			following.Go(func() {
				err := Await(ctx, cfg, func(values map[string][]byte) bool { return len(values[checkpointKey]) == writes })
				if err != nil {
					t.Error(err)
				}
			})
		}
		<-time.After(awaitInterval / 2)
		for i := range writes {
			r.write(writer, one(strings.Repeat("x", i+1)))
			<-time.After(awaitInterval)
		}
		following.Wait()
		if got := fetches.Load(); got != writes+1 {
			t.Errorf("got %d fetches, want one at the start and one for each of %d writes", got, writes)
		}
	})
}
