package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// dial connects to RabbitMQ. The end of ctx interrupts that, but does not close a connection that was returned.
func dial(ctx context.Context, opts Options) (*amqp.Connection, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()
	config, keep := opts.Client, func() bool { return true }
	config.Properties = maps.Clone(config.Properties) // the client writes to both
	config.TLSClientConfig = config.TLSClientConfig.Clone()
	config.Dial = func(network, addr string) (socket net.Conn, err error) {
		if opts.Client.Dial != nil {
			socket, err = opts.Client.Dial(network, addr)
		} else {
			socket, err = new(net.Dialer).DialContext(ctx, network, addr)
		}
		if err == nil {
			keep = context.AfterFunc(ctx, func() { _ = socket.Close() })
		}
		return socket, err
	}
	conn, err := amqp.DialConfig(opts.URL, config)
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

// publisher writes dead letters and states, one at a time. It has its own connection: during a memory or disk alarm RabbitMQ reads nothing
// from a connection that has published, not even the acknowledgements that would end the alarm.
type publisher struct {
	opts     Options
	requests chan publication
}

type publication struct {
	queue   string
	message amqp.Publishing
	result  chan error
}

// publish returns nil when the queue has stored the message. After an error it may still arrive.
func (p *publisher) publish(ctx context.Context, queue string, message amqp.Publishing) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	message.DeliveryMode = amqp.Persistent
	request := publication{queue, message, make(chan error, 1)}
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
				out, err = openOutlet(ctx, p.opts)
			}
			if err == nil {
				err = out.send(ctx, request)
			}
			request.result <- err
		}
	}
}

// outlet is a connection with a channel in confirm mode.
type outlet struct {
	channel  *amqp.Channel
	returned chan amqp.Return
	closed   chan *amqp.Error
	close    func()
}

// openOutlet returns an outlet that is closed at the end of ctx at the latest.
func openOutlet(ctx context.Context, opts Options) (*outlet, error) {
	conn, err := dial(ctx, opts)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { hangUp(conn) })
	out := &outlet{close: func() { stop(); hangUp(conn) }}
	if out.channel, err = conn.Channel(); err == nil {
		err = out.channel.Confirm(false)
	}
	if err != nil {
		out.close()
		return nil, err
	}
	out.returned, out.closed = out.channel.NotifyReturn(make(chan amqp.Return, 1)), out.channel.NotifyClose(make(chan *amqp.Error, 1))
	return out, nil
}

func (o *outlet) send(ctx context.Context, request publication) error {
	confirm, err := o.channel.PublishWithDeferredConfirmWithContext(ctx, "", request.queue, true, false, request.message)
	if err != nil {
		return err
	}
	stored, err := confirm.WaitContext(ctx)
	switch {
	case err != nil:
		return err
	case len(o.returned) > 0: // a return comes before its confirm
		<-o.returned
		return fmt.Errorf("the queue %s does not exist", request.queue)
	case stored:
		return nil
	case o.channel.IsClosed():
		return closeReason(o.closed)
	}
	return fmt.Errorf("the queue %s has refused the message, and may be full", request.queue)
}

// closeReason returns the error that has closed a channel, from the result of its NotifyClose.
func closeReason(closed <-chan *amqp.Error) error {
	if err := <-closed; err != nil {
		return err
	}
	return amqp.ErrClosed
}
