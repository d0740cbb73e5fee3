package poison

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

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/testkit/world"
)

// poisonedLoad writes the events $1 to $2 for $3 keys, as rows or, with $4, as arrays of ten. Every hundredth is poison, of six kinds in turn.
const poisonedLoad = `WITH e AS (SELECT n, CASE kind WHEN 0 THEN 'no name' WHEN 1 THEN 'forbidden' ELSE 'order' END AS topic,
		CASE WHEN kind <> 2 THEN (n % $3)::text END AS key, repeat('x', CASE kind WHEN 3 THEN 70000 WHEN 4 THEN 55000 ELSE 20 END) AS payload,
		CASE kind WHEN 5 THEN '[1]' END AS meta
		FROM generate_series($1::int, $2::int) n, LATERAL (SELECT CASE WHEN n % 100 = 0 THEN n / 100 % 6 ELSE -1 END) k(kind)),
	rows AS (INSERT INTO outbox SELECT * FROM e WHERE NOT $4 ORDER BY n)
	SELECT pg_logical_emit_message(true, 'outbox', array_send(array_agg(ARRAY[n::text, topic, key, 'T', payload, 'meta', meta] ORDER BY n)))
	FROM e WHERE $4 GROUP BY (n + 3) / 10 ORDER BY (n + 3) / 10`

// `make test-all PART=kills` runs all four combinations, with 200,000 events each.
func TestPoisonUnderCrashes(t *testing.T) {
	events, _ := strconv.Atoi(os.Getenv("POISON_EVENTS"))
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		for _, park := range []bool{false, true} {
			if events > 0 || park == (delivery == world.AtLeastOnce) {
				t.Run(fmt.Sprintf("%s park_keys=%t", delivery, park), func(t *testing.T) { poisonUnderCrashes(t, delivery, park, cmp.Or(events, 10_000)) })
			}
		}
	}
}

func poisonUnderCrashes(t *testing.T, delivery string, park bool, events int) {
	w, keys := world.Bare(t, world.Newest(t), "", func(c *config.Config) { c.Delivery = delivery }), events/10+1
	configure := func(routing, kafka string) string {
		routing += fmt.Sprintf(", on_poison: dead_letter, park_keys: %t", park)
		return w.WithSources("outbox: [{table: outbox, "+routing+"}], messages: {prefix: outbox, "+routing+"}", kafka)
	}
	path := configure("topic: '@.{aggregatetype}', allowed_topics: ['@.order'], columns: {headers: meta}", "max_record: 64KiB")
	w.Exec("CREATE TABLE outbox (id int, aggregatetype text, aggregateid text, payload text, meta text)")
	w.Setup()
	w.Kafka().NewTopic("order", 6, "max.message.bytes=50000")
	written, kills := 0, 0
	write := func(n int) {
		w.Exec(poisonedLoad, written, written+n-1, keys, rand.N(2) == 0)
		written += n
	}
	run := func() *world.Command {
		c := world.Walferry(t, "run", "-c", path)
		c.AwaitStreaming()
		return c
	}
	for ; written < events; kills++ {
		c := run()
		for n := 5 + rand.N(20); n > 0 && written < events; n-- {
			write(500)
			<-time.After(rand.N(30 * time.Millisecond))
		}
		c.Kill()
	}
	c := run()
	w.CaughtUp()
	c.Terminate()

	// count returns how often each event is among the records, and checks the order in which the events of a key first appear.
	count := func(records []*kgo.Record, id string) (times []int, distinct int) {
		times, last := make([]int, written), map[string]int{}
		for _, r := range records {
			n, _ := strconv.Atoi(world.Header(r, id))
			key := strconv.Itoa(n % keys)
			retried := world.Header(r, event.HeaderReplay) != ""
			if retried && !park {
				key += " retried"
			}
			switch times[n]++; {
			case times[n] > 1 && (delivery == world.ExactlyOnce || retried):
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
	inTopic, published := count(w.Records(), "id")
	inQueue, dead := count(w.Kafka().DeadLetters(), "walferry-id")
	parked := map[int]bool{}
	for n := range written {
		poison := n%100 == 0
		parked[n%keys] = parked[n%keys] || park && poison && n/100%6 != 2 // an event without a key parks none
		if want := poison || parked[n%keys]; inQueue[n] > 0 != want || inTopic[n] > 0 == want {
			t.Fatalf("event %d is %d times in its topic, and %d times a dead letter; it should be one: %t", n, inTopic[n], inQueue[n], want)
		}
	}

	// All causes are corrected. The first retry is killed, and events of all keys arrive during the second.
	allowBytes(w, "order", "1000000")
	path = configure("topic: '@.order', allow_null_key: true", "")
	c = run()
	retry := world.Walferry(t, "dlq", "retry", "-c", path)
	for before, began := w.Kafka().Delivered("order"), time.Now(); w.Kafka().Delivered("order") == before && time.Since(began) < world.Patience; {
		<-time.After(5 * time.Millisecond)
	}
	_ = retry.Cmd.Process.Kill() // it may have finished
	c.Kill()
	retry = world.Walferry(t, "dlq", "retry", "-c", path)
	c = world.Walferry(t, "run", "-c", path)
	for range 20 {
		write(keys / 10)
		<-time.After(50 * time.Millisecond)
	}
	retry.Exit(0)
	w.CaughtUp()
	c.Terminate()
	if _, all := count(w.Records(), "id"); all != written {
		t.Errorf("%d of %d events are in their topic", all, written)
	}
	if left, _ := world.Walferry(t, "dlq", "list", "-c", path).Exit(0); left != "" {
		t.Errorf("dead letters are left: %.500s", left)
	}
	t.Logf("%d events, %d kills: %d published, %d dead letters. After the retry: all of %d published, 0 dead letters", events, kills+1, published, dead, written)
}

// The topic's limit falls while the bridge runs, so the brokers reject a batch with the culprit in its middle.
func TestInnocentsOfARejectedBatch(t *testing.T) {
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			w := world.Bare(t, world.Newest(t), "", func(c *config.Config) { c.Delivery = delivery })
			w.WithSources("messages: {prefix: outbox, topic: '@.a', on_poison_kind: {refused: dead_letter}}", "compression: none")
			w.Setup()
			w.Kafka().NewTopic("a", 1)
			const emit = `SELECT pg_logical_emit_message(true, 'outbox', array_send(array_agg(
				ARRAY[n::text, 'a', $3, 'T', repeat('x', CASE n WHEN 5 THEN 9000 ELSE 1 END)]))) FROM generate_series($1::int, $2::int) n`
			r := w.Run("")
			w.Exec(emit, 0, 0, "k")
			w.CaughtUp()
			allowBytes(w, "a", "5000")
			w.Exec(emit, 1, 9, "k")
			w.CaughtUp()
			got := ""
			w.EachRecord(func(r *kgo.Record) {
				id := world.Header(r, "id")
				// The events before the culprit may have had a batch of their own, which the next session sends again.
				mayRepeat := delivery == world.AtLeastOnce && id < "5"
				if !mayRepeat || !strings.Contains(got, id) {
					got += id
				}
			})
			if letters := w.Kafka().DeadLetters(); got != "012346789" || len(letters) != 1 || world.Header(letters[0], "walferry-id") != "5" {
				t.Errorf("events %s, and %d dead letters", got, len(letters))
			}
			w.Exec(emit, 10, 10, nil)
			if err := r.Wait(); err == nil || !strings.Contains(err.Error(), "is NULL") {
				t.Errorf("poison of another kind must halt the bridge: %v", err)
			}
		})
	}
}

func TestDiscardingADeadLetterFreesItsKey(t *testing.T) {
	w := world.Bare(t, world.Newest(t), "", world.OnceEach)
	path := w.WithSources("messages: {prefix: outbox, topic: '@.{aggregatetype}', on_poison: dead_letter, park_keys: true}", "")
	w.Setup()
	w.Exec(`SELECT pg_logical_emit_message(true, 'outbox', array_send(ARRAY[[NULL, 'a', 'k', 'T', 'p'], ['1', 'b', 'k', 'T', 'p'], ['2', 'a', 'k', 'T', 'p']]))`)
	r := w.Run("")
	w.CaughtUp()
	if _, stderr := world.Walferry(t, "dlq", "retry", "-c", path).Exit(1); !strings.Contains(stderr, "1 dead letter still cannot be published, and 1 is parked") {
		t.Error(stderr)
	}
	w.Kafka().MustHaveRecords("b k p id=1")
	r.Drain()

	// The key stays parked although its topic has changed.
	path = w.WithSources("messages: {prefix: outbox, topic: '@.new', on_poison: dead_letter, park_keys: true}", "")
	r = w.Run("")
	const emit = "SELECT pg_logical_emit_message(true, 'outbox', array_send(ARRAY[$1, 'a', 'k', 'T', 'p']))"
	w.Exec(emit, "3")
	w.CaughtUp()
	world.Walferry(t, "dlq", "retry", "-c", path, "--discard", string(w.Kafka().DeadLetters()[0].Key)).Exit(0)
	w.Exec(emit, "4")
	w.CaughtUp()
	w.Kafka().MustHaveRecords("b k p id=1", "new k p id=2 walferry-replay-id=dlq-retry", "new k p id=3 walferry-replay-id=dlq-retry", "new k p id=4")
	r.Drain()
}
