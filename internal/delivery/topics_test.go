package delivery

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/testkit/memstate"
	"github.com/walferry/walferry/internal/testkit/topicstub"
)

// desk is a polled database with its state in memory. Its topic has acknowledged events.
type desk struct {
	DB      database.DB
	t       *testing.T
	topics  *topicstub.Broker
	letters *memstate.Letters
}

var orders = broker.Identity{Name: "orders", ID: "first"}

func newDesk(t *testing.T, outbox string) *desk {
	d := &desk{DB: options(t, outbox), t: t, topics: &topicstub.Broker{IDs: map[string]string{orders.Name: orders.ID}}, letters: &memstate.Letters{}}
	d.DB.Broker, d.DB.Store, d.DB.Letters = d.topics, &memstate.Store{}, d.letters
	d.must(Noting(d.DB, broker.Config{}).Using(t.Context(), orders))
	return d
}

func (d *desk) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *desk) values() state.Values {
	values, err := d.DB.Store.Read(d.t.Context())
	d.must(err)
	return values
}

func (d *desk) put(values state.Values) {
	for key, value := range values {
		d.must(state.Put(d.t.Context(), d.DB.Store, key, value))
	}
}

func (d *desk) streak() *Streak {
	rows := &source.RowProof{ID: "A", SystemID: "7", Tables: map[string]source.TableProof{"public.outbox": {OID: 1, Class: "'d'"}}}
	return StreakOf(d.DB, source.Proof{Values: d.values(), Rows: rows})
}

func (d *desk) evidence() *Evidence {
	b, err := Open(d.t.Context(), d.DB, d.streak())
	d.must(err)
	d.t.Cleanup(b.Close)
	return b
}

// settle does what a command does that has accounted for all rows.
func (d *desk) settle() {
	lost, err := LostTopics(d.t.Context(), d.DB)
	d.must(err)
	expired, err := state.Expired(d.t.Context(), d.DB.Letters)
	d.must(err)
	s := NewSettlement(d.DB, "500:500:", expired)
	s.Cover(lost)
	d.must(s.Save(d.t.Context(), d.DB, d.streak()))
}

func TestAnAcknowledgementCountsOnlyWhileItsTopicExists(t *testing.T) {
	set := func(id string) func(*desk) { return func(d *desk) { d.topics.IDs[orders.Name] = id } }
	hide := func(d *desk) { clear(d.topics.IDs) }
	use := func(d *desk) {
		d.must(Noting(d.DB, broker.Config{}).Using(t.Context(), broker.Identity{Name: orders.Name, ID: d.topics.IDs[orders.Name]}))
	}
	storeEnd := func(d *desk) { d.put(state.Values{state.Ends.Key("invoices").Of(d.DB.CheckpointKey()): []byte("old")}) }
	expire := func(d *desk) {
		d.letters.Put(letter("1", "big", 200, state.Open))
		d.letters.Expire()
	}
	type steps = []func(*desk)
	for name, c := range map[string]struct {
		steps   steps
		want    State
		why     string
		deleted int // what DeletedTopics reports
	}{
		"it exists":                      {nil, Delivered, "", 0},
		"deleted":                        {steps{set(broker.Deleted)}, Unknown, "topic orders was deleted", 1},
		"created again":                  {steps{set("second"), use}, Unknown, "topic orders was deleted", 1},
		"hidden":                         {steps{hide}, Unknown, "may not describe topic orders", 0},
		"known only by a stored end":     {steps{storeEnd, func(d *desk) { d.topics.IDs["invoices"] = "new" }}, Unknown, "topic invoices was deleted", 0},
		"settled":                        {steps{set("second"), use, (*desk).settle}, Delivered, "", 0},
		"deleted again":                  {steps{set("second"), use, (*desk).settle, set("third")}, Unknown, "topic orders was deleted", 1},
		"its copy is deleted":            {steps{set("second"), (*desk).settle, set(broker.Deleted)}, Unknown, "topic orders was deleted", 1},
		"retired, and hidden later":      {steps{set(broker.Deleted), (*desk).settle, hide, (*desk).settle, set(broker.Deleted)}, Delivered, "", 0},
		"settled while hidden":           {steps{hide, (*desk).settle}, Delivered, "", 0},
		"and then seen to be deleted":    {steps{hide, (*desk).settle, set("second")}, Unknown, "topic orders was deleted", 1},
		"a dead letter has expired":      {steps{expire}, Unknown, "dead letters were deleted", 0},
		"settled after the expiry":       {steps{expire, (*desk).settle}, Delivered, "", 0},
		"and another letter has expired": {steps{expire, (*desk).settle, expire}, Unknown, "dead letters were deleted", 0},
	} {
		d := newDesk(t, "topic: t")
		for _, step := range c.steps {
			step(d)
		}
		b := d.evidence()
		deleted, err := DeletedTopics(t.Context(), d.DB, d.values())
		d.must(err)
		got, why := b.ByClass("public.outbox", table.ClassDelivered, 400), b.WhyLost()
		if got != c.want || !strings.Contains(why, c.why) || (why == "") != (c.why == "") || len(deleted) != c.deleted {
			t.Errorf("%s: got %v, %q and the deleted topics %v; want %v, %q and %d", name, got, why, deleted, c.want, c.why, c.deleted)
		}
	}
}

func TestACopyInheritsTheRoutingOfItsOriginal(t *testing.T) {
	d := newDesk(t, "topic: t")
	key, value := topicNote(d.DB.CheckpointKey(), orders, "other")
	d.put(state.Values{key: value})
	d.topics.IDs[orders.Name] = "copy"
	d.settle()
	want, _ := topicNote(d.DB.CheckpointKey(), broker.Identity{Name: orders.Name, ID: "copy"}, "other")
	if d.values()[want] == nil {
		t.Errorf("got the notes %v, want one of the copy with the other routing", notesIn(d.DB.CheckpointKey(), d.values()))
	}
}

func TestTopicsAreHandedOverToAnotherCheckpoint(t *testing.T) {
	d, gone := newDesk(t, "topic: t"), broker.Identity{Name: "invoices", ID: "old"}
	d.must(Noting(d.DB, broker.Config{}).Using(t.Context(), gone))
	d.topics.IDs[gone.Name] = broker.Deleted
	next, s := d.DB, &Settlement{}
	next.Database.Slot = "next"
	values := d.evidence().HandOver(next, s)
	if got := notedTopics(next.CheckpointKey(), values); !slices.Equal(got, []broker.Identity{orders}) || !slices.Equal(s.Lost, []broker.Identity{gone}) {
		t.Errorf("got the notes %v under %q, and the lost topics %v; want %v and %v", got, slices.Collect(maps.Keys(values)), s.Lost, orders, gone)
	}
}
