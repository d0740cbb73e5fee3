package kafka

import (
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// acknowledge lets the brokers acknowledge a record at each offset of partition 1.
func acknowledge(e *Topics, offsets ...int64) {
	for _, offset := range offsets {
		e.acknowledged(&record{Record: kgo.Record{Topic: "orders", Partition: 1, Offset: offset}, topic: e.byName["orders"]})
	}
}

func mustLose(t *testing.T, e *Topics, want ...Loss) {
	t.Helper()
	if got := e.Losses(); !reflect.DeepEqual(got, want) {
		t.Errorf("lost %+v, want %+v", got, want)
	}
}

func TestOffsetsThatComeAgainWereLost(t *testing.T) {
	e := NewTopics()
	e.use("orders", kafkaclient.IDText(kadm.TopicID{1}))
	acknowledge(e, 5, 6, 9) // the end of a transaction is no event
	mustLose(t, e)
	acknowledge(e, 7, 8, -1)
	mustLose(t, e, Loss{Topic: "orders", Partition: 1, From: 7, To: 10})
	e.use("orders", kafkaclient.IDText(kadm.TopicID{1}))
	acknowledge(e, 0)
	mustLose(t, e, Loss{Topic: "orders", Partition: 1, From: 0, To: 9})
	e.use("orders", kafkaclient.IDText(kadm.TopicID{2}))
	acknowledge(e, 0)
	mustLose(t, e, Loss{Topic: "orders", Partition: 1, From: 0, To: 1, DeletedID: kadm.TopicID{1}.String()})
}

// Another instance, or the store, may not know yet that a topic was deleted.
func TestADeletedTopicIsReportedOnceAndRemembered(t *testing.T) {
	first, other := NewTopics(), NewTopics()
	first.use("orders", kafkaclient.IDText(kadm.TopicID{1}))
	acknowledge(first, 9)
	before, old := first.Ends()["orders"], kadm.TopicID{1}.String()
	other.RestoreEnds("orders", before)
	first.replaced("orders", old, "")
	first.replaced("orders", old, "")
	mustLose(t, first, Loss{Topic: "orders", Partition: 1, To: 10, DeletedID: old})
	first.RestoreEnds("orders", before)
	other.RestoreEnds("orders", first.Ends()["orders"])
	for _, e := range []*Topics{first, other} {
		e.use("orders", kafkaclient.IDText(kadm.TopicID{2}))
		acknowledge(e, 0)
		mustLose(t, e)
		if got := e.byName["orders"].former; !reflect.DeepEqual(got, []string{old}) {
			t.Errorf("the former IDs are %q, want %s", got, old)
		}
	}
}

func TestEndsAreKnownAfterARestart(t *testing.T) {
	e := NewTopics()
	e.use("orders", kafkaclient.IDText(kadm.TopicID{1}))
	acknowledge(e, 9)
	values := e.Ends()
	acknowledge(e, 10)
	if later := e.Ends(); string(later["orders"]) == string(values["orders"]) {
		t.Error("what came while it was written is taken for written")
	}
	next := NewTopics()
	next.RestoreEnds("orders", values["orders"])
	next.RestoreEnds("others", []byte("{"))
	next.use("orders", kafkaclient.IDText(kadm.TopicID{1}))
	if again := next.Ends(); len(again) != 1 || string(again["orders"]) != string(values["orders"]) {
		t.Errorf("what was read is to be written again: %q", again)
	}
	acknowledge(next, 3)
	mustLose(t, next, Loss{Topic: "orders", Partition: 1, From: 3, To: 10})
}

// An instance that takes over again has old ends, and those that its predecessor has stored are newer.
func TestTheNewerEndsCount(t *testing.T) {
	at := func(lsn event.LSN, offset int64) *Topics {
		e := NewTopics()
		e.acknowledged(&record{
			Record: kgo.Record{Topic: "orders", Offset: offset}, topic: e.use("orders", kafkaclient.IDText(kadm.TopicID{1})),
			position: event.Position{SystemID: "7000", Timeline: 1, CommitLSN: lsn},
		})
		return e
	}
	older, newer := at(100, 5), at(200, 9)
	want := string(newer.Ends()["orders"])
	newer.RestoreEnds("orders", older.Ends()["orders"])
	older.RestoreEnds("orders", newer.Ends()["orders"])
	for name, e := range map[string]*Topics{"ours": newer, "stored": older} {
		if got := string(e.Ends()["orders"]); got != want {
			t.Errorf("%s are newer: got %s, want %s", name, got, want)
		}
		if !e.byName["orders"].used {
			t.Errorf("%s are newer: the topic is not known as used any more", name)
		}
	}
}

// A broker that was frozen as a leader may answer with an end of the past.
func TestAnEndThatIsDisprovedIsNoLoss(t *testing.T) {
	e := NewTopics()
	e.use("orders", kafkaclient.IDText(kadm.TopicID{1}))
	acknowledge(e, 9)
	lower := Loss{Topic: "orders", Partition: 1, From: 4, To: 10}
	acknowledge(e, 10)
	e.lost([]Loss{lower})
	mustLose(t, e)
	lower.To = 11
	e.lost([]Loss{lower})
	e.lost([]Loss{lower}) // found twice
	mustLose(t, e, lower)
}
