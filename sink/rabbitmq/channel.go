package rabbitmq

import (
	"cmp"
	"context"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/sink/window"
)

// channel is a channel in confirm mode, with a connection of its own.
type channel struct {
	*amqp.Channel
	conn    *connection
	returns chan amqp.Return // has room for all messages that are sent
	blocked chan amqp.Blocking
	closed  chan *amqp.Error

	ended chan struct{} // is closed when cause is set
	cause *amqp.Error
}

func openChannel(ctx context.Context, cfg config.RabbitMQ) (*channel, error) {
	conn, err := connect(ctx, cfg)
	if err != nil {
		return nil, err
	}
	c := &channel{conn: conn, ended: make(chan struct{})}
	err = conn.call(ctx, func() (err error) {
		if c.Channel, err = conn.Channel(); err != nil {
			return err
		}
		return c.Confirm(false)
	})
	if err != nil {
		conn.close()
		return nil, conn.explain(err)
	}
	c.closed, c.returns = c.NotifyClose(make(chan *amqp.Error, 1)), c.NotifyReturn(make(chan amqp.Return, maxSent))
	c.blocked = conn.NotifyBlocked(make(chan amqp.Blocking, 1))
	return c, nil
}

// watch tells s the state of the channel until that ends, or ctx does. It then closes the connection.
func (c *channel) watch(ctx context.Context, s *window.Sink[properties]) {
	defer c.conn.close()
	defer close(c.ended)
	// The client reports the end of a connection first. The channel's end follows only when no write is blocked any more.
	disconnected := c.conn.NotifyClose(make(chan *amqp.Error, 1))
	for blocked := c.blocked; c.cause == nil; {
		select {
		case b, open := <-blocked:
			switch {
			case !open:
				blocked = nil
			case b.Active:
				s.Block(alarmed(b.Reason))
			default:
				s.Block("")
			}
		case e := <-c.closed:
			c.cause = cmp.Or(e, amqp.ErrClosed)
		case e := <-disconnected:
			if len(c.closed) == 0 { // else the channel has ended before, and has the cause
				c.cause = cmp.Or(e, amqp.ErrClosed)
			}
		case <-ctx.Done():
			c.cause = amqp.ErrClosed
		}
	}
	if refusesMessage(c.cause) {
		s.Block("")
	} else {
		s.Abort(c.conn.explain(c.cause))
	}
}
