//go:build rabbitmq

// Package rabbitmq tests walferry on a real RabbitMQ: `make test-all PART=destinations`. All tests share one server, each in a virtual host of its own.
// Those that break the server are not parallel, so they run before the others.
package rabbitmq

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path"
	"strings"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// maxMessage is the server's max_message_size. It is above the default of sink.max_record.
const maxMessage = 1536 << 10

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

var (
	authority = certs.NewAuthority("ca")
	shared    = sync.OnceValues(func() (*servers.Rabbit, error) {
		r, err := servers.RabbitMQ(context.Background(), servers.RabbitOptions{
			Config:  []string{fmt.Sprint("max_message_size = ", maxMessage)},
			Plugins: []string{"rabbitmq_consistent_hash_exchange", "rabbitmq_recent_history_exchange"},
			TLS:     authority,
		})
		if err == nil {
			site.AtExit(r.Close)
		}
		return r, err
	})
)

// vhost is a virtual host on the shared server. Each method has a new connection, so it works after a restart.
type vhost struct {
	t      *testing.T
	server *servers.Rabbit
	url    string
	got    map[string][]amqp.Delivery // by queue
}

func newVHost(t *testing.T) *vhost {
	t.Helper()
	server, err := shared()
	check(t, err)
	v := &vhost{t: t, server: server, got: map[string][]amqp.Delivery{}}
	v.url, err = server.VHost(t.Context())
	check(t, err)
	t.Cleanup(func() { // its queues would slow down each restart
		_ = server.Eval(context.Background(), fmt.Sprintf(`rabbit_vhost:delete(<<%q>>, <<"test">>)`, path.Base(v.url)))
	})
	return v
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (v *vhost) do(f func(*amqp.Channel) error) {
	v.t.Helper()
	conn, err := amqp.Dial(v.url)
	check(v.t, err)
	defer conn.Close()
	channel, err := conn.Channel()
	check(v.t, err)
	check(v.t, f(channel))
}

// eval evaluates Erlang, in which V is the name of the virtual host.
func (v *vhost) eval(format string, args ...any) {
	v.t.Helper()
	check(v.t, v.server.Eval(v.t.Context(), fmt.Sprintf("V = <<%q>>, ", path.Base(v.url))+fmt.Sprintf(format, args...)))
}

// user creates a user with these permissions, and returns the URL for it.
func (v *vhost) user(configure, write string) string {
	v.t.Helper()
	v.eval(`ok = rabbit_auth_backend_internal:add_user(V, <<%q>>, <<"test">>),
		ok = rabbit_auth_backend_internal:set_permissions(V, V, <<%q>>, <<%q>>, <<"^$">>, <<"test">>)`, servers.RabbitPassword, configure, write)
	return strings.Replace(v.url, "walferry:", path.Base(v.url)+":", 1)
}

// at returns the URL with another host and port.
func (v *vhost) at(addr string) string {
	u, err := url.Parse(v.url)
	check(v.t, err)
	u.Host = addr
	return u.String()
}

func (v *vhost) exchange(name, kind string, args amqp.Table) {
	v.t.Helper()
	v.do(func(c *amqp.Channel) error { return c.ExchangeDeclare(name, kind, true, false, false, false, args) })
}

func (v *vhost) queue(name string, args amqp.Table) {
	v.t.Helper()
	v.do(func(c *amqp.Channel) error {
		_, err := c.QueueDeclare(name, true, false, false, false, args)
		return err
	})
	check(v.t, v.server.Settle(v.t.Context()))
}

// bind binds a queue to the exchange walferry.
func (v *vhost) bind(queue, key string) {
	v.t.Helper()
	v.bindTo("walferry", queue, key)
}

func (v *vhost) bindTo(exchange, queue, key string) {
	v.t.Helper()
	v.do(func(c *amqp.Channel) error { return c.QueueBind(queue, key, exchange, false, nil) })
}

func (v *vhost) unbind(queue, key string) {
	v.t.Helper()
	v.do(func(c *amqp.Channel) error { return c.QueueUnbind(queue, key, "walferry", nil) })
}

// length returns the number of messages in a queue.
func (v *vhost) length(queue string) (n int) {
	v.t.Helper()
	v.do(func(c *amqp.Channel) error {
		q, err := c.QueueDeclarePassive(queue, true, false, false, false, nil)
		n = q.Messages
		return err
	})
	return n
}

// read consumes what a queue has now, and returns all that was ever read from it.
func (v *vhost) read(queue string) []amqp.Delivery {
	v.t.Helper()
	v.do(func(c *amqp.Channel) error {
		return brokers.ReadQueue(c, queue, func(d amqp.Delivery) { v.got[queue] = append(v.got[queue], d) })
	})
	return v.got[queue]
}

func (v *vhost) bodies(queue string) (all [][]byte) {
	v.t.Helper()
	for _, d := range v.read(queue) {
		all = append(all, d.Body)
	}
	return all
}

// await waits until a queue has had n messages, and returns them. It must not have had more.
func (v *vhost) await(queue string, n int) []amqp.Delivery {
	v.t.Helper()
	site.Await(v.t, "messages in "+queue, func() error {
		if got := len(v.read(queue)); got < n {
			return fmt.Errorf("got %d, want %d", got, n)
		}
		return nil
	})
	if got := len(v.got[queue]); got != n {
		v.t.Fatalf("%s has had %d messages, want %d", queue, got, n)
	}
	return v.got[queue]
}

var quorum = amqp.Table{"x-queue-type": "quorum"}

// orders is the routing key of the events that the tests write.
const orders = "outbox.event.order"

// world is a database, and a virtual host for its events.
type world struct {
	*site.Site
	*vhost
}

func newWorld(t *testing.T) world {
	t.Helper()
	w := world{site.New(t), newVHost(t)}
	t.Cleanup(func() {
		for _, word := range []string{servers.RabbitPassword, "Kafka", "kafka"} {
			if before, after, found := strings.Cut(w.Said(), word); found {
				t.Errorf("walferry says %s: %s", word, before[max(0, len(before)-200):]+word+after[:min(len(after), 100)])
			}
		}
	})
	return w
}

// configure writes a configuration with these keys of sink.rabbitmq, of sink, and of the outbox table. The URL is added unless the keys have one.
func (w world) configure(rabbit, sink, table string) {
	if !strings.Contains(rabbit, "url") {
		rabbit = fmt.Sprintf("url: %q, %s", w.url, rabbit)
	}
	w.Configure(fmt.Sprintf(`
databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: walferry, drain_timeout: 1s, outbox: [{table: outbox, %s}]}]
sink: {rabbitmq: {%s}, %s}
checkpoint: {interval: 100ms}
`, table, rabbit, sink))
}

// ready returns a world after `walferry init`, with the classic queue q, which has no binding yet.
func ready(t *testing.T, rabbit, sink, table string) world {
	t.Helper()
	w := newWorld(t)
	w.configure(rabbit, sink, table)
	w.Do(0, "init")
	w.queue("q", nil)
	return w
}

// insert writes an event whose payload is the number n.
func (w world) insert(aggregate, key string, n int) {
	w.T.Helper()
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ($1, $2, 'placed', $3)", aggregate, key, fmt.Sprint(n))
}

// letters returns the number of dead letters.
func (w world) letters() string { return w.Query("SELECT count(*) FROM walferry_state.dead_letters") }

// numbers returns the bodies of messages as one text.
func numbers(all []amqp.Delivery) string {
	var texts []string
	for _, d := range all {
		texts = append(texts, string(d.Body))
	}
	return strings.Join(texts, " ")
}
