package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// cluster is the nodes that Options.URL lists.
type cluster struct {
	urls   []string // one for each node
	client amqp.Config
	first  atomic.Int64 // the index of the node that has last accepted a connection
}

func newCluster(opts Options) (*cluster, error) {
	c := &cluster{client: opts.Client}
	scheme, rest, _ := strings.Cut(opts.URL, "://")
	end := strings.IndexAny(rest+"/", "/?#")
	start := strings.LastIndex(rest[:end], "@") + 1
	hosts := strings.Split(rest[start:end], ",")
	for _, host := range hosts {
		host = strings.TrimSpace(host)
		url := scheme + "://" + rest[:start] + host + rest[end:]
		emptyInList := host == "" && len(hosts) > 1
		if _, err := amqp.ParseURI(url); err != nil || emptyInList { // its error may show the password
			return nil, errors.New("consume: Options.URL must be such as amqp://USER:PASSWORD@HOST:5672/VHOST, with HOST1:5672,HOST2:5672 for a cluster")
		}
		c.urls = append(c.urls, url)
	}
	return c, nil
}

// dial connects to the first node that accepts it. The end of ctx interrupts that, but does not close a connection that was returned.
func (c *cluster) dial(ctx context.Context) (*amqp.Connection, error) {
	var failures []error
	first := int(c.first.Load())
	for i := range c.urls {
		node := (first + i) % len(c.urls)
		conn, err := dialNode(ctx, c.urls[node], c.client)
		if err == nil {
			c.first.Store(int64(node))
			return conn, nil
		}
		failures = append(failures, err)
	}
	return nil, errors.Join(failures...)
}

func dialNode(ctx context.Context, url string, client amqp.Config) (*amqp.Connection, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()
	config, keep := client, func() bool { return true }
	config.Properties = maps.Clone(config.Properties) // the client writes to both
	config.TLSClientConfig = config.TLSClientConfig.Clone()
	config.Dial = func(network, addr string) (socket net.Conn, err error) {
		if client.Dial != nil {
			socket, err = client.Dial(network, addr)
		} else {
			socket, err = new(net.Dialer).DialContext(ctx, network, addr)
		}
		if err == nil {
			keep = context.AfterFunc(ctx, func() { _ = socket.Close() })
		}
		return socket, err
	}
	conn, err := amqp.DialConfig(url, config)
	if !keep() {
		err = errors.New("the server has not answered")
	}
	if err != nil {
		return nil, fmt.Errorf("connect to RabbitMQ: %w", err)
	}
	return conn, nil
}

// hangUp closes a connection. RabbitMQ puts what is not acknowledged back into its queue.
func hangUp(conn *amqp.Connection) { _ = conn.CloseDeadline(time.Now().Add(time.Second)) }

// withChannel calls f with a channel of its own, because a request that fails closes its channel.
func withChannel(conn *amqp.Connection, f func(*amqp.Channel) error) error {
	channel, err := conn.Channel()
	if err != nil {
		return err
	}
	defer channel.Close() //nolint:errcheck // f has the answers to its requests
	return f(channel)
}

// sendBatch is the most messages that wait for their confirms together.
const sendBatch = 256

// publisher does all writing, one request at a time. It has its own connection: during a memory or disk alarm RabbitMQ reads nothing
// from a connection that has published, not even the acknowledgements that would end the alarm.
type publisher struct {
	cluster  *cluster
	requests chan publication
}

type publication struct {
	write  func(context.Context, *outlet) error
	result chan error
}

// publish returns nil when the queue has stored the messages. After an error they may still arrive.
func (p *publisher) publish(ctx context.Context, queue string, messages ...amqp.Publishing) error {
	for batch := range slices.Chunk(messages, sendBatch) {
		err := p.do(ctx, func(ctx context.Context, out *outlet) error { return out.send(ctx, queue, batch) })
		if err != nil {
			return err
		}
	}
	return nil
}

// do lets run call write, which may continue after do has returned an error.
func (p *publisher) do(ctx context.Context, write func(context.Context, *outlet) error) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request := publication{write, make(chan error, 1)}
	for requests := p.requests; ; requests = nil {
		select {
		case requests <- request:
		case err := <-request.result:
			return err
		case <-ctx.Done():
			return fmt.Errorf("RabbitMQ has not confirmed the message, and may have a memory or disk alarm: %w", ctx.Err())
		}
	}
}

// run serves requests until ctx ends. It waits for each confirm without a limit, so that repeated requests do not pile up in the server.
func (p *publisher) run(ctx context.Context) {
	var out *outlet
	for {
		select {
		case <-ctx.Done():
			if out != nil {
				out.close()
			}
			return
		case request := <-p.requests:
			var err error
			if out != nil && out.channel.IsClosed() {
				out.close()
				out = nil
			}
			if out == nil {
				out, err = openOutlet(ctx, p.cluster)
			}
			if err == nil {
				err = request.write(ctx, out)
			}
			request.result <- err
		}
	}
}

// outlet is a connection with a channel in confirm mode.
type outlet struct {
	conn     *amqp.Connection
	channel  *amqp.Channel
	returned chan amqp.Return
	closed   chan *amqp.Error
	close    func()
}

// openOutlet returns an outlet that is closed at the end of ctx at the latest.
func openOutlet(ctx context.Context, c *cluster) (*outlet, error) {
	conn, err := c.dial(ctx)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { hangUp(conn) })
	out := &outlet{conn: conn, close: func() { stop(); hangUp(conn) }}
	if out.channel, err = conn.Channel(); err == nil {
		err = out.channel.Confirm(false)
	}
	if err != nil {
		out.close()
		return nil, err
	}
	out.returned, out.closed = out.channel.NotifyReturn(make(chan amqp.Return, sendBatch)), out.channel.NotifyClose(make(chan *amqp.Error, 1))
	return out, nil
}

func (o *outlet) send(ctx context.Context, queue string, messages []amqp.Publishing) error {
	confirms := make([]*amqp.DeferredConfirmation, len(messages))
	for i, message := range messages {
		message.DeliveryMode = amqp.Persistent
		confirm, err := o.channel.PublishWithDeferredConfirmWithContext(ctx, "", queue, true, false, message)
		if err != nil {
			return err
		}
		confirms[i] = confirm
	}
	stored := make([]bool, len(messages))
	for i, confirm := range confirms {
		acked, err := confirm.WaitContext(ctx)
		if err != nil {
			return err
		}
		stored[i] = acked
	}
	switch {
	case len(o.returned) > 0: // a return comes before its confirm
		for range len(o.returned) {
			<-o.returned
		}
		return fmt.Errorf("the queue %s does not exist", queue)
	case !slices.Contains(stored, false):
		return nil
	case o.channel.IsClosed():
		return closeReason(o.closed)
	}
	return fullError{queue, stored}
}

// fullError says which messages of a batch a queue has stored, although it has refused others.
type fullError struct {
	queue  string
	stored []bool
}

func (e fullError) Error() string {
	return fmt.Sprintf("the queue %s has refused the message, and may be full", e.queue)
}

// closeReason returns the error that has closed a channel, from the result of its NotifyClose.
func closeReason(closed <-chan *amqp.Error) error {
	if err := <-closed; err != nil {
		return err
	}
	return amqp.ErrClosed
}
