package integration

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
)

// poisonedLoad writes the events $1 to $2 for $3 keys, as rows or, with $4, as arrays of ten. Every hundredth is poison, of six kinds in turn.
const poisonedLoad = `WITH e AS (SELECT n, CASE kind WHEN 0 THEN 'no name' WHEN 1 THEN 'forbidden' ELSE 'order' END AS topic,
		CASE WHEN kind <> 2 THEN (n % $3)::text END AS key, repeat('x', CASE kind WHEN 3 THEN 70000 WHEN 4 THEN 55000 ELSE 20 END) AS payload,
		CASE kind WHEN 5 THEN '[]' END AS meta
		FROM generate_series($1::int, $2::int) n, LATERAL (SELECT CASE WHEN n % 100 = 0 THEN n / 100 % 6 ELSE -1 END) k(kind)),
	rows AS (INSERT INTO outbox SELECT * FROM e WHERE NOT $4 ORDER BY n)
	SELECT pg_logical_emit_message(true, 'outbox', array_send(array_agg(ARRAY[n::text, topic, key, 'T', payload, 'meta', meta] ORDER BY n)))
	FROM e WHERE $4 GROUP BY (n + 3) / 10 ORDER BY (n + 3) / 10`

// `make poison` runs all four combinations, with 200,000 events each.
func TestPoisonUnderCrashes(t *testing.T) {
	events, _ := strconv.Atoi(os.Getenv("POISON_EVENTS"))
	for _, delivery := range []string{atLeastOnce, exactlyOnce} {
		for _, park := range []bool{false, true} {
			if events > 0 || park == (delivery == atLeastOnce) {
				t.Run(fmt.Sprintf("%s park_keys=%t", delivery, park), func(t *testing.T) { poisonUnderCrashes(t, delivery, park, cmp.Or(events, 10_000)) })
			}
		}
	}
}

func poisonUnderCrashes(t *testing.T, delivery string, park bool, events int) {
	w, keys := bareWorld(t, newest(t), "", func(c *config.Config) { c.Delivery = delivery }), events/10+1
	configure := func(routing, kafka string) string {
		routing += fmt.Sprintf(", on_poison: dead_letter, park_keys: %t", park)
		return w.withSources("outbox: [{table: outbox, "+routing+"}], messages: {prefix: outbox, "+routing+"}", kafka)
	}
	path := configure("topic: '@.{aggregatetype}', allowed_topics: ['@.order'], columns: {headers: meta}", "max_record: 64KiB")
	w.exec("CREATE TABLE outbox (id int, aggregatetype text, aggregateid text, payload text, meta text)")
	w.setup()
	w.newTopic("order", 6, "max.message.bytes=50000")
	written, kills := 0, 0
	write := func(n int) {
		w.exec(poisonedLoad, written, written+n-1, keys, rand.N(2) == 0)
		written += n
	}
	run := func() *command {
		c := walferry(t, "run", "-c", path)
		c.awaitStreaming()
		return c
	}
	for ; written < events; kills++ {
		c := run()
		for n := 5 + rand.N(20); n > 0 && written < events; n-- {
			write(500)
			<-time.After(rand.N(30 * time.Millisecond))
		}
		c.kill()
	}
	c := run()
	w.caughtUp()
	c.terminate()

	// count returns how often each event is among the records, and checks the order in which the events of a key first appear.
	count := func(records []*kgo.Record, id string) (times []int, distinct int) {
		times, last := make([]int, written), map[string]int{}
		for _, r := range records {
			n, _ := strconv.Atoi(header(r, id))
			key := strconv.Itoa(n % keys)
			retried := header(r, event.HeaderReplay) != ""
			if retried && !park {
				key += " retried"
			}
			switch times[n]++; {
			case times[n] > 1 && (delivery == exactlyOnce || retried):
				t.Fatalf("event %d is in %s twice", n, r.Topic)
			case times[n] > 1:
			case r.Key == nil:
				distinct++
			case n < last[key]:
				t.Fatalf("event %d comes after %d in %s", n, last[key], r.Topic)
			default:
				last[key] = n
				distinct++
			}
		}
		return times, distinct
	}
	inTopic, published := count(w.records(), "id")
	inQueue, dead := count(w.deadLetters(), "walferry-id")
	parked := map[int]bool{}
	for n := range written {
		poison := n%100 == 0
		parked[n%keys] = parked[n%keys] || park && poison && n/100%6 != 2 // an event without a key parks none
		if want := poison || parked[n%keys]; inQueue[n] > 0 != want || inTopic[n] > 0 == want {
			t.Fatalf("event %d is %d times in its topic, and %d times a dead letter; it should be one: %t", n, inTopic[n], inQueue[n], want)
		}
	}

	// All causes are corrected. The first retry is killed, and events of all keys arrive during the second.
	w.allowBytes("order", "1000000")
	path = configure("topic: '@.order', allow_null_key: true", "")
	c = run()
	retry := walferry(t, "dlq", "retry", "-c", path)
	for before, began := w.delivered("order"), time.Now(); w.delivered("order") == before && time.Since(began) < patience; {
		<-time.After(5 * time.Millisecond)
	}
	_ = retry.cmd.Process.Kill() // it may have finished
	c.kill()
	retry = walferry(t, "dlq", "retry", "-c", path)
	c = walferry(t, "run", "-c", path)
	for range 20 {
		write(keys / 10)
		<-time.After(50 * time.Millisecond)
	}
	retry.exit(0)
	w.caughtUp()
	c.terminate()
	if _, all := count(w.records(), "id"); all != written {
		t.Errorf("%d of %d events are in their topic", all, written)
	}
	if left, _ := walferry(t, "dlq", "list", "-c", path).exit(0); left != "" {
		t.Errorf("dead letters are left: %.500s", left)
	}
	t.Logf("%d events, %d kills: %d published, %d dead letters. After the retry: all of %d published, 0 dead letters", events, kills+1, published, dead, written)
}

// The topic's limit falls while the bridge runs, so the brokers reject a batch with the culprit in its middle.
func TestInnocentsOfARejectedBatch(t *testing.T) {
	for _, delivery := range []string{atLeastOnce, exactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			w := bareWorld(t, newest(t), "", func(c *config.Config) { c.Delivery = delivery })
			w.withSources("messages: {prefix: outbox, topic: '@.a', on_poison_kind: {refused: dead_letter}}", "compression: none")
			w.setup()
			w.newTopic("a", 1)
			const emit = `SELECT pg_logical_emit_message(true, 'outbox', array_send(array_agg(
				ARRAY[n::text, 'a', $3, 'T', repeat('x', CASE n WHEN 5 THEN 9000 ELSE 1 END)]))) FROM generate_series($1::int, $2::int) n`
			r := w.run("")
			w.exec(emit, 0, 0, "k")
			w.caughtUp()
			w.allowBytes("a", "5000")
			w.exec(emit, 1, 9, "k")
			w.caughtUp()
			got := ""
			w.eachRecord(func(r *kgo.Record) { got += header(r, "id") })
			if letters := w.deadLetters(); got != "012346789" || len(letters) != 1 || header(letters[0], "walferry-id") != "5" {
				t.Errorf("events %s, and %d dead letters", got, len(letters))
			}
			w.exec(emit, 10, 10, nil)
			if err := r.wait(); err == nil || !strings.Contains(err.Error(), "is NULL") {
				t.Errorf("poison of another kind must halt the bridge: %v", err)
			}
		})
	}
}

func TestDiscardingADeadLetterFreesItsKey(t *testing.T) {
	w := bareWorld(t, newest(t), "", onceEach)
	path := w.withSources("messages: {prefix: outbox, topic: '@.{aggregatetype}', on_poison: dead_letter, park_keys: true}", "")
	w.setup()
	w.exec(`SELECT pg_logical_emit_message(true, 'outbox', array_send(ARRAY[[NULL, 'a', 'k', 'T', 'p'], ['1', 'b', 'k', 'T', 'p'], ['2', 'a', 'k', 'T', 'p']]))`)
	r := w.run("")
	w.caughtUp()
	if _, stderr := walferry(t, "dlq", "retry", "-c", path).exit(1); !strings.Contains(stderr, "1 dead letters still cannot be published, and 1 are parked") {
		t.Error(stderr)
	}
	w.mustHaveRecords("b k p id=1")
	r.drain()

	// The key stays parked although its topic has changed.
	path = w.withSources("messages: {prefix: outbox, topic: '@.new', on_poison: dead_letter, park_keys: true}", "")
	r = w.run("")
	const emit = "SELECT pg_logical_emit_message(true, 'outbox', array_send(ARRAY[$1, 'a', 'k', 'T', 'p']))"
	w.exec(emit, "3")
	w.caughtUp()
	walferry(t, "dlq", "retry", "-c", path, "--discard", string(w.deadLetters()[0].Key)).exit(0)
	w.exec(emit, "4")
	w.caughtUp()
	w.mustHaveRecords("b k p id=1", "new k p id=2 walferry-replay-id=dlq-retry", "new k p id=3 walferry-replay-id=dlq-retry", "new k p id=4")
	r.drain()
}
