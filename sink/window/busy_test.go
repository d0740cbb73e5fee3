package window

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRepetitionWithoutAReasonGetsOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Limits{Pending: 1, Sent: 1, Answer: time.Hour})
		r.mustPublish("a")
		began := time.Now()
		for range quietTries + 5 {
			r.Again(<-r.sent, 0, "")
		}
		r.Ack(<-r.sent, -1)
		if len(r.reasons) != 2 || !strings.Contains(r.reasons[0], "again and again") || r.reasons[1] != "" || time.Since(began) != 5*leastPause {
			t.Errorf("got the reasons %q in %v", r.reasons, time.Since(began))
		}
	})
}

func TestOnlyAKeyWithMostMessagesIsBusy(t *testing.T) {
	for others, want := range map[int]bool{10: true, 200: false} {
		synctest.Test(t, func(t *testing.T) {
			r, keys := newRig(t, Limits{Pending: 1000, Sent: 1000, Answer: time.Hour}), slices.Repeat([]string{"a"}, 100)
			for i := range others {
				keys = append(keys, strconv.Itoa(i))
			}
			r.mustPublish(keys...)
			<-time.After(time.Millisecond)
			r.Ack(<-r.sent, -1)
			if _, busy := r.busiest(); (busy != nil) != want || want && (busy.Events != 99 || busy.EventID != "1") {
				t.Errorf("beside %d other keys: got %+v", others, busy)
			}
			<-time.After(2 * busyIdle)
			if _, busy := r.busiest(); busy != nil {
				t.Errorf("got %+v while the broker is silent", busy)
			}
		})
	}
}

// batches is a Batcher that hands batches of at most three messages to the test.
type batches chan []*Message[struct{}]

func (batches) Joins(batch []*Message[struct{}], _ *Message[struct{}]) bool { return len(batch) < 3 }

func (b batches) SendBatch(batch []*Message[struct{}]) error { b <- batch; return nil }

func TestRefusedBatchGoesOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, sent := newRig(t, Limits{Pending: 10, Sent: 10, Answer: time.Hour}), make(batches, 10)
		r.mustPublish(slices.Repeat([]string{"a"}, 7)...)
		r.batcher = sent
		r.Ack(<-r.sent, -1)
		r.Split(<-sent)
		for range 3 {
			<-time.After(time.Millisecond)
			if len(r.sent) != 1 || len(sent) != 0 {
				t.Fatalf("%d messages and %d batches are unanswered, want one message", len(r.sent), len(sent))
			}
			r.Ack(<-r.sent, -1)
		}
		if next := <-sent; len(next) != 3 || next[0].Ref.ID != "4" {
			t.Errorf("the next batch has %d messages, from %s on", len(next), next[0].Ref.ID)
		}
	})
}
