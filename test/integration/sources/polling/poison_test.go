package polling

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

var rowName = regexp.MustCompile(`row/\d+`)

// unroutable returns a statement that writes an event for a topic that the tests do not allow at first.
func unroutable(key string, n int) string {
	return fmt.Sprintf("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('other', '%s', 'placed', '%d');", key, n)
}

const (
	strict  = "topic: '$NAME{suffix}', allowed_topics: [$NAME], "
	lenient = "topic: $NAME, "
)

// eachStore runs a test with each store of dead letters. In the table, suffix is empty unless the aggregate type is other.
func eachStore(t *testing.T, test func(*testing.T, *world, way)) {
	t.Parallel()
	for _, c := range []struct {
		name string
		to   func(*site.Site) *world
		way  way
	}{{"Postgres", toFile, bySnapshot}, {"Kafka", toKafka, byStatus}, {"JetStream", toJetStream, ways[4]}} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := c.to(site.New(t)).setUp(c.way.keys)
			w.Exec("ALTER TABLE outbox ADD suffix text GENERATED ALWAYS AS (CASE aggregatetype WHEN 'other' THEN '.other' ELSE '' END) STORED")
			test(t, w, c.way)
		})
	}
}

func TestHaltEndsByADecisionOrACorrection(t *testing.T) {
	eachStore(t, func(t *testing.T, w *world, way way) {
		w.Exec(insert(1) + unroutable("k", 2) + insert(3) + unroutable("k", 4) + insert(5))
		p := w.configure(strict + way.keys).Run()
		p.AwaitState("failed")
		w.expect("1")
		w.Do(1, "status", "halted")
		name := rowName.FindString(w.Do(0, "dlq show", "correct the row or delete it"))
		w.Do(64, "dlq skip "+name, "correct the row")
		w.Do(1, "dlq add row/1", "has not halted")
		w.Do(0, "dlq add "+name)
		w.expect("1 3")
		site.Await(t, "the next halt", func() error {
			if shown := w.Do(0, "dlq show"); !strings.Contains(shown, "halted before") {
				return fmt.Errorf("got %s", shown)
			}
			return nil
		})
		w.Exec("UPDATE outbox SET aggregatetype = 'order' WHERE payload::text = '4'")
		w.expect("1 3 4 5")
		site.Await(t, "the end of the notes", func() error {
			if shown := w.Do(0, "dlq show"); !strings.Contains(shown, "no halt is recorded") {
				return fmt.Errorf("got %s", shown)
			}
			return nil
		})
		w.Do(0, "dlq list", name, "public.outbox")
		p.Stop()
		w.configure(lenient+way.keys).Do(0, "dlq retry", "1 published")
		w.expect("1 3 4 5 2")
		if headers := w.Broker.Messages()[4].Headers; headers["walferry-position"] != "" || regexp.MustCompile(`\b0/0\b`).MatchString(w.Said()) {
			t.Errorf("a position is shown or sent: %v", headers)
		}
	})
}

func TestParkedKeyKeepsItsOrder(t *testing.T) {
	eachStore(t, func(t *testing.T, w *world, way way) {
		keys := "on_poison: dead_letter, park_keys: true, " + way.keys
		w.Exec("ALTER TABLE outbox ALTER aggregateid DROP NOT NULL;" + insert(1) + strings.Replace(insert(9), "'k'", "NULL", 1))
		w.Exec(strings.Replace(insert(2), "'2'", "to_json(repeat('x', 2000000))", 1) + insert(3) + strings.Replace(insert(4), "'k'", "'free'", 1))
		p := w.configure(keys).run()
		w.expect("1 4")
		p.Stop()
		w.Exec(insert(5) + strings.Replace(insert(6), "'k'", "'free'", 1))
		w.run()
		w.expect("1 4 6")
		var names []string
		site.Await(t, "4 dead letters", func() error { // event 6 does not wait until the letter of 5 is stored
			if names = rowName.FindAllString(w.Do(0, "dlq list", "aggregateid is NULL"), -1); len(names) != 4 {
				return fmt.Errorf("got %q", names)
			}
			return nil
		})
		w.Do(0, "dlq retry --discard "+names[0]+","+names[1], "2 published, 2 discarded, 0 left")
		w.Exec(insert(7))
		w.expect("1 4 6 3 5 7")
	})
}

// The topic takes less than walferry allows, so only the broker finds the fault.
func TestRefusedRowBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	w := toKafka(site.New(t))
	w.sink = strings.Replace(w.sink, "kafka: {", "kafka: {max_record: 2MiB, compression: none, ", 1)
	w.setUp(bySnapshot.keys)
	w.Exec(strings.Replace(insert(2), "'2'", "to_json(repeat('x', 1500000))", 1) + insert(3))
	w.Run().AwaitState("failed")
	w.Do(0, "dlq add "+rowName.FindString(w.Do(0, "dlq show", "halted before")))
	w.expect("3")
	w.AwaitQuery("2", "SELECT progress->'public.outbox'->>'high' FROM walferry_poll.pollers")
	w.Do(0, "dlq list", "dead letters in topic "+w.Name+".dead: 1")
}

func TestRowThatPostgresCannotSendIsNamed(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	s.Exec("CREATE DATABASE " + s.Name + "w ENCODING WIN1252 LOCALE 'C' TEMPLATE template0")
	s.DSN = strings.Replace(s.DSN, s.Name, s.Name+"w", 1)
	w := toFile(s).setUp(byStatus.keys)
	w.Exec(insert(1) + strings.Replace(insert(2), "'k'", `E'\x81'`, 1))
	w.Do(1, "run", "Postgres cannot send the row", "'(0,2)'")
	w.expect("1")
}

func TestARepairLeavesADiscardedRowAlone(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := toJetStream(site.New(t))
		w.setUp("on_poison: dead_letter, " + way.keys)
		w.Exec(strings.Replace(insert(1), "'1'", "to_json(repeat('x', 2000000))", 1) + insert(2))
		p := w.run()
		w.expect("2")
		p.Stop()
		w.Do(0, "dlq retry --discard "+rowName.FindString(w.Do(0, "dlq list")))
		w.Exec("UPDATE walferry_poll.pollers SET doubt = 'as after a loss at the broker'")
		w.Do(0, "reconcile --repair")
		if open := w.Do(0, "dlq list"); rowName.MatchString(open) {
			t.Errorf("the discarded row is a dead letter again: %s", open)
		}
	})
}
