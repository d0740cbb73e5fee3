package nats

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestParallelConsumersOfTheManualKeepTheOrder(t *testing.T) {
	t.Parallel()
	const events, keys, parts = 400, 20, 4
	page, err := os.ReadFile("../../docs/guides/nats.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "### Parallel consumers")
	topic := regexp.MustCompile(`topic: "[^"]+"`).FindString(section)
	blocks := regexp.MustCompile("(?s)```json\n(.*?)```").FindAllStringSubmatch(section, 2)

	w, s := own(t, servers.NATSOptions{}), site.New(t)
	var settings jetstream.StreamConfig
	must(t, json.Unmarshal([]byte(blocks[0][1]), &settings))
	stream, err := w.js.CreateStream(t.Context(), settings)
	must(t, err)
	s.Configure(`databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: $NAME, outbox: [{table: outbox, ` + topic + `}]}]
sink: {nats: {url: '` + w.URL() + `'}}`)
	s.Do(0, "init")
	s.Run()
	s.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'user', n % $1 || '@example.com', 'seen', to_jsonb(n) FROM generate_series(0, $2::int - 1) n`, keys, events)

	var mu sync.Mutex
	handled, total, working := map[string]int{}, 0, map[int]bool{}
	for part := range parts {
		var cfg jetstream.ConsumerConfig
		must(t, json.Unmarshal([]byte(strings.ReplaceAll(blocks[1][1], "0", strconv.Itoa(part))), &cfg))
		consumer, err := stream.CreateConsumer(t.Context(), cfg)
		must(t, err)
		running, err := consumer.Consume(func(m jetstream.Msg) {
			n, _ := strconv.Atoi(string(m.Data()))
			if meta, _ := m.Metadata(); n%23 == 0 && meta.NumDelivered == 1 {
				_ = m.NakWithDelay(10 * time.Millisecond)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			key := m.Headers().Get("walferry-key")
			if handled[key] != n/keys {
				t.Errorf("event %d of key %s comes after %d others", n/keys, key, handled[key])
			}
			handled[key], total, working[part] = handled[key]+1, total+1, true
			_ = m.Ack()
		})
		must(t, err)
		defer running.Stop()
	}
	site.Await(t, "all events", func() error {
		mu.Lock()
		defer mu.Unlock()
		if total != events || len(working) != parts {
			return fmt.Errorf("%d consumers have handled %d", len(working), total)
		}
		return nil
	})
}
