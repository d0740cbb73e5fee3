package volume

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// edit replaces a text in the configuration.
func (s shop) edit(old, with string) {
	yaml, err := os.ReadFile(s.Path)
	s.Check(err)
	s.Check(os.WriteFile(s.Path, []byte(strings.Replace(string(yaml), old, with, 1)), 0o600))
}

// expire removes all records of the topic from Kafka, as retention does.
func (s shop) expire() {
	admin := kadm.NewClient(s.kafka())
	ends, err := admin.ListEndOffsets(s.T.Context(), s.Topic())
	s.Check(err)
	deleted, err := admin.DeleteRecords(s.T.Context(), ends.Offsets())
	s.Check(errors.Join(err, deleted.Error()))
}

// planned is a deployment that has delivered the events a1 to a3. With Kafka, their records have expired.
type planned struct {
	shop
	isKafka, audited bool
}

func newPlanned(t *testing.T, isKafka, audited bool) planned {
	broker := brokers.Webhook
	if isKafka {
		broker = brokers.Kafka
	}
	s := planned{newShop(t, broker), isKafka, audited}
	s.Source.Keys.Database = "slot: $NAME, publication: walferry"
	s.Exec(shopTable)
	s.SetUp(site.Keys{Database: fmt.Sprint("audit: ", audited), Table: "order_column: walferry_order"})
	s.Write("a1", "a2", "a3")
	s.Exec("SELECT pg_sleep(0.01)") // so that they are old enough for deliver
	s.deliver()
	if isKafka {
		s.expire()
	}
	return s
}

func (s planned) received() map[string]int {
	counts := map[string]int{}
	for _, m := range s.Broker.Messages() {
		counts[m.Text()]++
	}
	return counts
}

// expectOnce checks that consumers have got these events once, and the first ones not again.
func (s planned) expectOnce(events string) {
	s.T.Helper()
	if !s.isKafka {
		events += " a1 a2 a3"
	}
	want := map[string]int{}
	for text := range strings.FieldsSeq(events) {
		want[text] = 1
	}
	if got := s.received(); !maps.Equal(got, want) {
		s.T.Errorf("got %v, want %v", got, want)
	}
}

// expectAllPruned also checks that a repair would repeat nothing.
func (s planned) expectAllPruned() {
	s.streaming(func() {
		s.Do(0, "repair", "no row is missing")
		s.Do(0, "prune --keep 1ms")
	})
	if left := number(s.Site, "SELECT count(*) FROM outbox"); left > 0 {
		s.T.Errorf("%d rows are left", left)
	}
}

// moveSteps returns the commands of a move: the check for the destination, init, and the last step.
func (s planned) moveSteps() (check, setUp, closeGap string) {
	steps := s.commands("moving.md", "Move to another server", 4)
	if s.isKafka {
		return steps[0], steps[2], steps[3]
	}
	return steps[1], steps[2], steps[3]
}

func (s planned) followPartitioning() {
	r := partitioningRecipe(s.Site)
	if !s.audited {
		r.check, _, r.closeGap = s.moveSteps()
	}
	s.partition(r)
}

func (s planned) followMove() {
	check, setUp, closeGap := s.moveSteps()
	s.Write("b1", "b2")
	s.streaming(func() { s.Do(0, check) })
	s.dumpAndRestore()
	const condition = "publishes the rows that may be missing. Only if you have verified that no event is missing"
	s.Do(0, setUp, condition)
	s.Write("b3")
	s.streaming(func() {
		s.Do(0, "status", condition)
		s.Do(1, "settle --assume-delivered", condition, "--gap gap-")
		s.closeGap(closeGap)
	})
}

// dumpAndRestore copies the outbox and the state to a new cluster, and changes the DSN.
func (s planned) dumpAndRestore() {
	to := newShop(s.T, brokers.Webhook)
	to.Exec(shopTable)
	to.SetUp() // creates the tables of the state
	to.Exec("SELECT pg_drop_replication_slot($1)", to.Name)
	to.Exec("DROP PUBLICATION p")
	tables := s.Query(`SELECT string_agg(schemaname || '.' || tablename, ' ') FROM pg_tables WHERE schemaname ~ '^(public|walferry)'`)
	for table := range strings.FieldsSeq(tables) {
		var dump bytes.Buffer
		_, err := s.Connect().PgConn().CopyTo(s.T.Context(), &dump, "COPY "+table+" TO STDOUT")
		s.Check(err)
		to.Exec("DELETE FROM " + table)
		_, err = to.Connect().PgConn().CopyFrom(s.T.Context(), &dump, "COPY "+table+" FROM STDIN")
		s.Check(err)
	}
	s.edit(s.DSN, to.DSN)
	s.DSN = to.DSN
}

func (s planned) followChangeOfTopic() {
	steps := s.commands("migrations.md", "Change a topic", 4)
	s.Write("b1")
	s.streaming(func() {
		if s.isKafka {
			s.Do(0, steps[0])
			s.Do(0, steps[1])
		}
		s.Write("b2")
		s.edit(s.Name+".", s.Name+".new.")
		s.Do(0, steps[2])
		if advised := strings.Contains(s.Said(), "exited with 0 just before"); advised != s.isKafka {
			s.T.Errorf("the note advises to settle: %t", advised)
		}
		s.Write("b3")
		if s.isKafka {
			s.Do(0, steps[3])
			s.Do(0, steps[0])
		}
	})
}

func TestPlannedChangesRepeatNothing(t *testing.T) {
	t.Parallel()
	for name, follow := range map[string]func(planned){
		"partitioning": planned.followPartitioning,
		"move":         planned.followMove,
		"topic":        planned.followChangeOfTopic,
	} {
		for _, c := range []struct{ kafka, audit bool }{{true, true}, {true, false}, {false, true}, {false, false}} {
			t.Run(fmt.Sprintf("%s %+v", name, c), func(t *testing.T) {
				t.Parallel()
				s := newPlanned(t, c.kafka, c.audit)
				follow(s)
				s.expectAllPruned()
				s.expectOnce("b1 b2 b3")
			})
		}
	}
}

// The new table does not inherit the settlement, so the guide has the rows settled again.
func TestPartitioningAfterAChangedTopicRepeatsNothing(t *testing.T) {
	t.Parallel()
	s := newPlanned(t, true, true)
	s.edit(s.Name+".", s.Name+".new.")
	s.streaming(func() { s.Do(0, "settle --assume-delivered") })
	r := partitioningRecipe(s.Site)
	r.check, _, r.closeGap = s.moveSteps()
	s.partition(r)
	s.expectAllPruned()
	s.expectOnce("b1 b2 b3")
}

func TestPartitioningFindsARowThatMissedThePublication(t *testing.T) {
	t.Parallel()
	for _, isKafka := range []bool{true, false} {
		t.Run(fmt.Sprint("kafka ", isKafka), func(t *testing.T) {
			t.Parallel()
			s := newPlanned(t, isKafka, true)
			r := partitioningRecipe(s.Site)
			r.replace = `ALTER PUBLICATION walferry DROP TABLE outbox; INSERT INTO outbox (aggregateid, payload) VALUES ('m', '"m1"');` + r.replace
			r.closeGap += " --yes"
			s.partition(r)
			s.expectAllPruned()
			s.expectOnce("b1 b2 b3 m1")
		})
	}
}

// A repair of a stopped bridge repeats the delivered rows, and leaves b1 to b3 in the slot.
func TestARepairAfterPartitioningNeedsNoSecond(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ audit, losesSlot bool }{{true, true}, {true, false}, {false, true}, {false, false}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			t.Parallel()
			s := newPlanned(t, false, c.audit)
			s.replace(partitioningRecipe(s.Site))
			s.Do(0, "repair --backfill --yes", "delivered rows are sent again", "3 rows are left to the slot")
			if c.losesSlot {
				s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
				s.Do(0, "repair --yes")
			}
			s.expectAllPruned()
			want := map[string]int{"a1": 2, "a2": 2, "a3": 2, "b1": 1, "b2": 1, "b3": 1}
			if got := s.received(); !maps.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}
