package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/site"
)

// setups has the ways in which an operator may have set up each broker. A set-up that the manual recommends needs a row.
// It has RabbitMQ too with the build tag rabbitmq.
var setups = map[string]map[string]func(*trial){"kafka": kafkaSetups, "nats": jetStreamSetups}

// trial is walferry and a service on one set-up. A row prepares the broker, sets the fields, and calls delivers.
type trial struct {
	*subscription
	site *site.Site

	sink  string // the keys of walferry's configuration for the broker
	topic string // default: outbox.event.{aggregatetype}
	// groups get the events, each event in one of them. All have the same DeadLetters.
	groups []subscribe.Config
	join   func(subscribe.Config, subscribe.Handler) (subscribe.Consumer, error)

	instances []*instance // one for each group, while they run
}

// Through each set-up, walferry's events reach a consumer once and in order, also across a restart and the replay of a dead letter.
func TestSubscribeOnEachSetup(t *testing.T) {
	t.Parallel()
	for broker, rows := range setups {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()
			for name, row := range rows {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					row(&trial{subscription: newSubscription(t, nil), site: site.New(t)})
				})
			}
		})
	}
}

// manual returns a file of the repository from a heading on, without the slashes of Go comments.
func manual(t testing.TB, path, heading string) string {
	t.Helper()
	page, err := os.ReadFile("../../" + path)
	must(t, err)
	_, section, found := strings.Cut(strings.ReplaceAll(string(page), "\n//", "\n"), heading)
	if !found {
		t.Fatalf("%s lacks the heading %q", path, heading)
	}
	return section
}

func (r *trial) configure() {
	r.site.Configure(fmt.Sprintf(`databases:
  - {name: shop, dsn: '$DSN', slot: $NAME, publication: $NAME, outbox: [{table: outbox, topic: '%s', on_poison: dead_letter}]}
checkpoint: {interval: 100ms}
%s`, cmp.Or(r.topic, "outbox.event.{aggregatetype}"), r.sink))
}

// init runs `walferry init`, which must print the parts.
func (r *trial) init(parts ...string) {
	r.t.Helper()
	r.configure()
	r.site.Do(0, "init", parts...)
}

// write commits more events of the type order. The payload of each is its number.
func (r *trial) write(events int) {
	r.t.Helper()
	const keys = 30
	r.site.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'order', n % $1 || '@example.com', 'placed', to_jsonb(n) FROM generate_series($2::int, $3::int) n`, keys, r.sent, r.sent+events-1)
	r.sent += events
}

// startGroups starts an instance of each group, and waits until all are ready.
func (r *trial) startGroups(handle func(group string) subscribe.Handler) {
	r.t.Helper()
	r.instances = nil
	for _, cfg := range r.groups {
		cfg.Attempts = 1
		cfg.Log = new(logbook).logger()
		r.instances = append(r.instances, r.run(r.join(cfg, handle(cfg.Group))))
	}
	for _, i := range r.instances {
		i.awaitReady(true)
	}
}

func (r *trial) stopGroups() {
	r.t.Helper()
	for _, i := range r.instances {
		i.stop()
	}
}

// delivers runs walferry after init. It leaves the consumers running, and walferry stopped.
func (r *trial) delivers() {
	r.t.Helper()
	const batch = 120
	var failedIn atomic.Value
	var groupOfKey sync.Map
	handle := func(group string) subscribe.Handler {
		return func(ctx context.Context, m event.Message) error {
			if first, _ := groupOfKey.LoadOrStore(string(m.Key), group); first != group {
				r.t.Errorf("key %s is in the groups %s and %s", m.Key, first, group)
			}
			replayed := m.Headers[subscribe.HeaderGroup] != ""
			if string(m.Value) == fmt.Sprint(batch-1) && !replayed {
				failedIn.Store(group)
				return errors.New("a bug")
			}
			return r.note(ctx, m)
		}
	}
	r.startGroups(handle)
	bridge := r.site.Run()
	r.write(batch)
	r.await(batch - 1)
	deadLetters := r.groups[0].DeadLetters
	r.site.AwaitDo(0, "dlq list "+deadLetters, "a bug")
	r.site.AwaitDo(0, fmt.Sprintf("dlq replay %s --group %s", deadLetters, failedIn.Load()), ": 1 sent")
	r.await(batch)

	r.stopGroups()
	r.write(batch)
	r.site.CaughtUp()
	r.startGroups(handle)
	r.await(2 * batch)
	r.once(2 * batch)
	r.site.Do(0, "doctor")
	bridge.Stop()
}

// refuses requires that a consumer of the topic ends with an error that has the parts.
func (r *trial) refuses(topic string, parts ...string) {
	r.t.Helper()
	c, err := r.join(subscribe.Config{Group: "refused", Topics: []string{topic}, Log: new(logbook).logger()}, r.note)
	if err == nil {
		err = r.run(c, nil).result()
	}
	for _, part := range parts {
		says(r.t, err, part)
	}
}
