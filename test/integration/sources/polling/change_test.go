package polling

import (
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	parking  = "on_poison: dead_letter, park_keys: true, "
	pruneAll = "prune --keep 1ms"
)

// withLetters leaves three rows of one key: one is delivered, one is a dead letter, and one is parked. No walferry runs then.
func withLetters(w *world, way way) *world {
	w.setUp(way.keys).Exec("ALTER TABLE outbox ADD suffix text GENERATED ALWAYS AS (CASE aggregatetype WHEN 'other' THEN '.other' ELSE '' END) STORED")
	w.Exec(insert(1) + unroutable("k", 2) + insert(3) + strings.Replace(insert(4), "'k'", "'free'", 1))
	p := w.configure(strict + parking + way.keys).run()
	w.expect("1 4")
	p.Stop()
	w.Exec("DELETE FROM outbox WHERE payload::text = '4'")
	return w
}

func TestProgressAndLettersFollowARenamedTable(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := withLetters(toFile(site.New(t)), way)
		w.Exec(strings.Replace(insert(5), "'k'", "'free'", 1) + "CREATE SCHEMA s; ALTER TABLE outbox RENAME TO ob2; ALTER TABLE ob2 SET SCHEMA s")
		w.Do(1, "init", "is now called s.ob2")
		w.configure("table: s.ob2, "+parking+way.keys).pruneTable("s.ob2", "2 3 5")
		if way == bySnapshot {
			w.Do(0, "init --no-backfill", "has no effect")
		}
		w.run()
		w.expect("1 4 5")
		w.pruneTable("s.ob2", "2 3")
		w.Do(0, "dlq retry", "2 published")
		w.expect("1 4 5 2 3")
	})
}

func TestASettlementFollowsARenamedTable(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := toFile(withLetters(toJetStream(site.New(t)), way).Site).configure(parking + way.keys)
		w.Do(0, "init --accept-gap") // the new store does not have the dead letters, so all rows are in doubt
		w.pruneUntil("1 2 3")
		w.Do(0, "settle --assume-delivered")
		w.Exec("ALTER TABLE outbox RENAME TO ob2")
		w.configure("table: ob2, "+parking+way.keys).pruneTable("ob2", "")
	})
}

func TestTableWithPendingRowsCannotLeaveUnnoticed(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		w := toFile(site.New(t)).setUp(way.keys, "table: queue, "+way.keys, "table: empty, "+way.keys)
		w.Exec(insert(1) + "ALTER TABLE outbox RENAME TO former")
		w.configure("table: queue, "+way.keys).Do(exitGap, "run", `table "public"."former" has left the configuration`, "--accept-gap")
		w.Do(1, "doctor", "has left the configuration")
		w.Do(0, "init --accept-gap")
		w.run().Stop()
		w.configure("table: former, " + way.keys).run()
		w.expect("1")
	})
}

func TestAnotherWayOfProgressIsComparedWithTheLast(t *testing.T) {
	t.Parallel()
	const byTime = "order_column: seq, progress: {by: timestamp}"
	w := toFile(site.New(t)).setUp(byStatus.keys)
	w.Exec("ALTER TABLE outbox ADD sent_at timestamptz;" + insert(1))
	p := w.run()
	w.expect("1")
	p.Stop()
	w.configure(byTime).Do(exitGap, "run", "would be published again")
	w.Exec(insert(2) + "UPDATE outbox SET sent_at = now()")
	for _, command := range []string{"run", "run --accept-gap", "init --accept-gap", pruneAll, "doctor"} {
		w.Do(1, command, "would count as sent")
	}
	w.Exec("UPDATE outbox SET sent_at = NULL WHERE status = 'pending'")
	p = w.run()
	w.expect("1 2")
	p.Stop()
	w.Exec(insert(3) + "ALTER TABLE outbox RENAME sent_at TO done_at")
	w.configure("order_column: seq, progress: {by: timestamp, column: done_at}").run()
	w.expect("1 2 3")
}

func TestAnotherNameDoesNotLeaveLettersBehind(t *testing.T) {
	t.Parallel()
	w := withLetters(toFile(site.New(t)), byStatus)
	w.edit("name: shop", "name: other")
	w.Do(1, "init", "marked by a walferry with the name shop")
	if got := w.Query("SELECT string_agg(name, ' ') FROM walferry_poll.pollers"); got != "shop" {
		t.Errorf("got the progress of %s", got)
	}
	w.Exec("INSERT INTO walferry_poll.pollers (name) VALUES ('other')")
	for _, command := range []string{"run", pruneAll, "doctor"} {
		w.Do(1, command, "marked by a walferry with the name shop")
	}
	w.configure(parking+byStatus.keys).Do(1, "drop --yes", "2 dead letters are open")
	p := w.run()
	w.Do(0, "dlq retry", "2 published")
	p.AwaitState("streaming") // a stop while the next session takes the lease leaves that to expire
	p.Stop()
	w.Do(0, "drop --yes")
}

func TestAnotherStoreDoesNotLeaveLettersBehind(t *testing.T) {
	t.Parallel()
	for name, to := range map[string]func(*site.Site) *world{"of another kind": toFile, "with the same names": toJetStream} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := to(withLetters(toJetStream(site.New(t)), byStatus).Site).configure(parking + byStatus.keys)
			advice := map[string]string{"of another kind": "--accept-gap", "with the same names": "walferry repair"}[name]
			for _, command := range []string{"init", "run", pruneAll, "drop --yes"} {
				w.Do(exitGap, command, "dead letters", advice)
			}
			w.Do(0, "init --accept-gap")
			w.pruneUntil("1 2 3")
			w.Exec("CREATE TABLE copy AS TABLE outbox; DROP TABLE outbox; ALTER TABLE copy RENAME TO outbox")
			w.pruneUntil("1 2 3")
			w.Do(0, "settle --assume-delivered")
			w.pruneUntil("")
		})
	}
}

func TestRowsStayIfTheBrokerHasLostTheirEvents(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		to   func(*site.Site) *world
		way  way
		lose func(*world, *site.Process) *site.Process
	}{{"JetStream", toJetStream, byStatus, replaceStream}, {"Kafka", toKafkaWithTables, bySnapshot, raiseEnd}} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := c.to(site.New(t)).setUp(c.way.keys)
			p := w.run()
			w.Exec(insert(1, 2, 3))
			w.expect("1 2 3")
			w.Do(0, "settle --assume-delivered")
			p = c.lose(w, p)
			w.Exec(insert(4))
			p.AwaitOutput("lost events that")
			if _, metrics := p.Get("/metrics"); !regexp.MustCompile(`walferry_lost_offsets_total\S* [1-9]`).MatchString(metrics) {
				t.Errorf("got the metrics\n%s", metrics)
			}
			w.pruneUntil("1 2 3 4")
			w.Do(0, "reconcile --repair")
			w.pruneUntil("")
		})
	}
}

// After drop and init, each marked row counts as sent.
func TestDropDoesNotForgetALoss(t *testing.T) {
	t.Parallel()
	w := toJetStream(apart(t)).setUp(byStatus.keys)
	p := w.run()
	w.Exec(insert(1))
	w.expect("1")
	p.Stop()
	w.remakeStream(jetstream.StreamConfig{})
	w.Do(1, "drop --yes", "nothing was dropped", "not known to be delivered", "settle --assume-delivered")
	w.pruneUntil("1")
	w.Do(0, "settle --assume-delivered")
	w.Do(0, "drop --yes")
}

func replaceStream(w *world, p *site.Process) *site.Process {
	w.remakeStream(jetstream.StreamConfig{})
	p.AwaitOutput("was deleted") // an earlier event would reveal the loss first, and this report might then follow the repair
	return p
}

// remakeStream deletes the stream of toJetStream, and creates it with these settings.
func (w *world) remakeStream(cfg jetstream.StreamConfig) {
	w.Check(w.jetStream().DeleteStream(w.T.Context(), "events"))
	w.createStream(cfg)
}

func toKafkaWithTables(s *site.Site) *world {
	w := toKafka(s)
	w.sink = strings.NewReplacer("dead_letter_topic: $NAME.dead, ", "", "topic: $NAME.state, ", "").Replace(w.sink) + "\nstate: {store: postgres}"
	return w
}

// raiseEnd makes the stored end of the partition higher than the partition is, as it is after a broker has lost its tail.
func raiseEnd(w *world, p *site.Process) *site.Process {
	p.Stop()
	w.Exec(`UPDATE walferry_state.checkpoints SET value = convert_to(replace(convert_from(value, 'UTF8'), '[3]', '[9]'), 'UTF8') WHERE key LIKE '%/end/%'`)
	return w.run()
}
