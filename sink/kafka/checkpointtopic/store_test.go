package checkpointtopic

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestCheckpointsAreReadBack(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		cfg, _ := r.config()
		if got, err := Read(t.Context(), cfg); err != nil || len(got) != 0 {
			t.Errorf("without a topic: %q, %v, want nothing", got, err)
		}
		if r.kafka.TopicInfo(checkpointTopic) != nil {
			t.Error("reading has created the topic")
		}
		c := r.open()
		if len(c.Values()) != 0 {
			t.Errorf("a new topic holds %q", c.Values())
		}
		r.holds(map[string][]byte{})
		c = r.open()
		r.write(c, one("1"))
		r.write(c, map[string][]byte{checkpointKey: []byte("2"), checkpointKey + "/a": []byte("A"), checkpointKey + "/b": []byte("B"), checkpointKey + "/c": {}})
		r.write(c, map[string][]byte{checkpointKey: []byte("3"), checkpointKey + "/a": nil})
		r.holds(map[string][]byte{checkpointKey: []byte("3"), checkpointKey + "/b": []byte("B"), checkpointKey + "/c": {}})
	})
}

func TestCheckpointsOfOthersAreNotOurs(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		for _, slot := range []string{"shop/walferry2", "shop/walf", "shop"} {
			cfg, _ := r.config()
			cfg.Key, cfg.TransactionalID = slot, slot
			c := r.openWith(cfg)
			r.write(c, map[string][]byte{slot: []byte("theirs"), slot + "/x": []byte("theirs")})
			for _, theirs := range []string{slot + "2", checkpointKey[:3], ""} {
				if err := c.Write(t.Context(), map[string][]byte{theirs: []byte("x")}); err == nil {
					t.Errorf("%s could write %q", slot, theirs)
				}
			}
			r.write(c, map[string][]byte{slot: []byte("theirs again")}) // a rejected key breaks nothing
		}
		r.holds(map[string][]byte{})
		r.write(r.open(), one("1"))
		r.holds(one("1"))
	})
}

func TestManyCheckpointsSurviveCompaction(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		c := r.open()
		want := map[string][]byte{}
		for round := range 3 {
			for i := range 1500 {
				want[fmt.Sprintf("%s/%d", checkpointKey, i)] = fmt.Appendf(nil, "%d %d %s", round, i, strings.Repeat("x", 1000)) // more than one batch
			}
			r.write(c, want)
		}
		r.holds(want)
		r.kafka.Compact()
		r.holds(want)
	})
}

func TestFencedWriterChangesNothing(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		old := r.open()
		r.write(old, one("old"))
		now := r.open()
		if got := string(now.Values()[checkpointKey]); got != "old" {
			t.Errorf("the newer one reads %q", got)
		}
		r.write(now, one("new"))
		for range 3 { // it stays fenced
			r.wantFenced(old.Write(t.Context(), one("zombie")))
		}
		r.write(now, map[string][]byte{checkpointKey + "/a": []byte("A")})
		r.holds(map[string][]byte{checkpointKey: []byte("new"), checkpointKey + "/a": []byte("A")})
	})
}

// A writer that is paused between its record and the commit must not commit after it was fenced.
func TestWriterIsFencedInTheMiddleOfATransaction(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		hook := &afterProduce{}
		old := r.open(kgo.WithHooks(hook))
		r.write(old, one("old"))
		hook.f = func() {
			cfg, _ := r.config()
			if got, err := Read(t.Context(), cfg); err != nil || string(got[checkpointKey]) != "old" {
				t.Errorf("with an open transaction Read got %q, %v", got, err)
			}
			now := r.open()
			if got := string(now.Values()[checkpointKey]); got != "old" {
				t.Errorf("the newer one reads %q", got)
			}
		}
		r.wantFenced(old.Write(t.Context(), one("zombie")))
		r.holds(one("old"))
	})
}

// Until it is fenced, the earlier writer can still commit. Open must find that checkpoint.
func TestOpenReadsWhatWasWrittenUpToTheFence(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		old := r.open()
		r.write(old, one("early"))
		r.kafka.ControlKey(int16(kmsg.InitProducerID), func(kmsg.Request) (kmsg.Response, error, bool) {
			r.kafka.DropControl()
			r.kafka.SleepControl(func() {
				if err := old.Write(t.Context(), one("last")); err != nil {
					t.Errorf("before the fence: %v", err)
				}
			})
			return nil, nil, false
		})
		if got := string(r.open().Values()[checkpointKey]); got != "last" {
			t.Errorf("the newer writer starts from the checkpoint %q, want the last one", got)
		}
	})
}

// An aborted transaction at the end of the topic is ignored.
func TestAbortedCheckpointIsNotRead(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		c := r.open()
		r.write(c, one("1"))
		if err := c.produce(t.Context(), one("aborted")); err != nil {
			t.Fatal(err)
		}
		if err := c.Client.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
			t.Fatal(err)
		}
		r.holds(one("1"))
	})
}

// Open must fail if its own record is not committed, even if the client says that it is.
func TestOpenFindsItsOwnRecord(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		r.write(r.open(), one("1"))
		r.kafka.ControlKey(int16(kmsg.EndTxn), func(request kmsg.Request) (kmsg.Response, error, bool) {
			request.(*kmsg.EndTxnRequest).Commit = false
			return nil, nil, false
		})
		cfg, _ := r.config()
		c, err := Open(t.Context(), cfg)
		if c != nil || err == nil || !strings.Contains(err.Error(), "was aborted") {
			t.Errorf("opened without a record of its own: %v", err)
		}
	})
}

// If the answer to a commit is lost, only reading the topic tells whether it was committed.
func TestCommitWithoutAnAnswerIsAnError(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		cfg, muted := r.config()
		c := r.openWith(cfg)
		r.write(c, one("1"))
		r.kafka.ControlKey(int16(kmsg.EndTxn), func(kmsg.Request) (kmsg.Response, error, bool) {
			muted.Store(true)
			return nil, nil, false // it is done, but the answer does not arrive
		})
		began := time.Now()
		err := c.Write(t.Context(), one("2"))
		if err == nil || !strings.Contains(err.Error(), checkpointTopic) {
			t.Fatalf("got %v, want an error that names the topic", err)
		}
		if took := time.Since(began); took > transactionTimeout-writeMargin {
			t.Errorf("it took %s, want %s at most", took, transactionTimeout-writeMargin)
		}
		muted.Store(false)
		if again := c.Write(t.Context(), one("3")); again == nil || again.Error() != err.Error() {
			t.Errorf("the next Write: got %v, want %v", again, err)
		}
		c.Close()
		r.holds(one("2"))
	})
}

// Every operation ends with its context, whatever the brokers do, and Close does not wait.
func TestSilentBrokersHoldNobody(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		cfg, muted := r.config()
		c := r.openWith(cfg)
		muted.Store(true)
		within := func(what string, limit time.Duration, f func(ctx context.Context) error) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			began := time.Now()
			if err := f(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: got %v, want a deadline", what, err)
			}
			if took := time.Since(began); took > limit {
				t.Errorf("%s took %s, want %s at most", what, took, limit)
			}
		}
		within("Open", 3*time.Second, func(ctx context.Context) error {
			_, err := Open(ctx, cfg)
			return err
		})
		within("Read", 3*time.Second, func(ctx context.Context) error {
			_, err := Read(ctx, cfg)
			return err
		})
		within("Write", 3*time.Second, func(ctx context.Context) error { return c.Write(ctx, one("1")) })
		within("Close", 0, func(context.Context) error { c.Close(); return nil })

		// The commit needs a new connection, and its handshake is not answered.
		muted.Store(false)
		hook := &afterProduce{}
		cfg.Client = append(cfg.Client, kgo.WithHooks(hook))
		c = r.openWith(cfg)
		<-time.After(time.Minute) // the client closes what is idle
		hook.f = func() { muted.Store(true) }
		within("Write with a handshake", 3*time.Second, func(ctx context.Context) error { return c.Write(ctx, one("1")) })
		within("Close", 0, func(context.Context) error { c.Close(); return nil })
	})
}

func TestCloseEndsAWrite(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		cfg, muted := r.config()
		c := r.openWith(cfg)
		muted.Store(true)
		began := time.Now()
		var writes sync.WaitGroup
		writes.Go(func() {
			if err := c.Write(t.Context(), one("1")); err == nil {
				t.Error("a write succeeded without an answer")
			}
		})
		synctest.Wait()
		c.Close()
		c.Close()
		writes.Wait()
		if took := time.Since(began); took > 0 {
			t.Errorf("it took %s", took)
		}
	})
}
