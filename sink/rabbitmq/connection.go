package rabbitmq

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/sink"
)

const (
	callLimit  = 15 * time.Second // for a login, and for each question
	nodeLimit  = 5 * time.Second  // for a login, if there are other nodes to try
	closeLimit = 250 * time.Millisecond
	heartbeat  = 20 * time.Second // the client gives up after 30 s of silence
	// maxFrame is the default of RabbitMQ and its clients. A consumer cannot receive properties that exceed its frame.
	maxFrame = 128 << 10
)

// connection is a connection to RabbitMQ. The client's methods take no context, so they are ended by closing the socket.
type connection struct {
	*amqp.Connection
	login  config.RabbitLogin
	socket *socket
}

// connect logs in to one of the nodes, with freshly read secrets.
func connect(ctx context.Context, cfg config.RabbitMQ) (*connection, error) {
	login, err := cfg.Load()
	if err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	nodes := login.Nodes()
	if len(nodes) == 1 {
		return connectNode(ctx, nodes[0], callLimit)
	}
	return broker.ConnectAny(ctx, nodes, func(ctx context.Context, node config.RabbitLogin) (*connection, error) {
		return connectNode(ctx, node, nodeLimit)
	}, (*connection).close)
}

func connectNode(ctx context.Context, login config.RabbitLogin, limit time.Duration) (*connection, error) {
	c, err := dial(ctx, login, limit)
	if errors.Is(err, amqp.ErrCredentials) { // a server that has crashed fails in another way now
		c, err = dial(ctx, login, limit)
	}
	if err == nil {
		return c, nil
	}
	at := func(err error) error { return fmt.Errorf("connect to RabbitMQ at %s: %w", login.Addr, err) }
	e, protocol := errors.AsType[*amqp.Error](err)
	switch {
	case !protocol:
		return nil, explainSocket(at(err))
	case errors.Is(err, amqp.ErrCredentials), code(err) == amqp.AccessRefused:
		return nil, broker.NewError(sink.Fatal, "check user and password in sink.rabbitmq.url, or the name in the client certificate; "+
			"the user guest may only connect from RabbitMQ's own host", at(ErrLogin))
	case errors.Is(err, amqp.ErrSASL):
		return nil, broker.NewError(sink.Fatal, "a login by password needs the mechanism PLAIN in auth_mechanisms; "+
			"one by certificate needs EXTERNAL, and the plugin rabbitmq_auth_mechanism_ssl", at(ErrLogin))
	case code(err) == amqp.NotAllowed && !strings.Contains(e.Reason, "limit"):
		return nil, broker.NewError(sink.Fatal, "check the virtual host at the end of sink.rabbitmq.url, and give the user permissions in it: "+
			"`rabbitmqctl set_permissions`", at(reason(err)))
	}
	return nil, broker.NewError(sink.Retry, checkAddress, at(reason(err)))
}

func dial(ctx context.Context, login config.RabbitLogin, limit time.Duration) (*connection, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	raw, err := (&net.Dialer{}).DialContext(ctx, "tcp", login.Addr)
	if err != nil {
		return nil, err
	}
	stream := raw
	if login.TLS != nil {
		secure := tls.Client(raw, login.TLS)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = raw.Close()
			return nil, err
		}
		stream = secure
	}
	var auth amqp.Authentication = &amqp.ExternalAuth{}
	if login.User != "" {
		auth = &amqp.PlainAuth{Username: login.User, Password: login.Password.Reveal()}
	}
	properties := amqp.NewConnectionProperties()
	properties.SetClientConnectionName("walferry")
	c := &connection{login: login, socket: newSocket(stream, raw)}
	err = c.call(ctx, func() (err error) {
		c.Connection, err = amqp.Open(c.socket, amqp.Config{
			SASL: []amqp.Authentication{auth}, Vhost: login.VHost, Heartbeat: heartbeat, FrameSize: maxFrame, Locale: "en_US", Properties: properties,
		})
		if match.Of[net.Error](err) { // the client wraps a failed read, but not a write that has noticed the end first
			return &amqp.Error{Code: amqp.FrameError, Reason: err.Error()}
		}
		return err
	})
	if err != nil {
		_ = c.socket.Close()
		return nil, cmp.Or(c.socket.alert(), err)
	}
	return c, nil
}

// call runs methods of the client. If they take too long, or ctx ends, the connection ends too.
func (c *connection) call(ctx context.Context, methods func() error) error {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = c.socket.Close() })
	err := methods()
	if stop() {
		return err
	}
	return fmt.Errorf("no answer: %w", context.Cause(ctx))
}

// ask is call on a channel of its own, because the server refuses by closing the channel.
func (c *connection) ask(ctx context.Context, question func(*amqp.Channel) error) error {
	return c.call(ctx, func() error {
		channel, err := c.Channel()
		if err != nil {
			return err
		}
		closed := channel.NotifyClose(make(chan *amqp.Error, 1))
		err = question(channel)
		_ = channel.Close()
		select {
		case e := <-closed:
			if e != nil {
				return e
			}
		default:
		}
		return err
	})
}

// find returns nil if an exchange exists.
func (c *connection) find(ctx context.Context, exchange string) error {
	return c.ask(ctx, func(channel *amqp.Channel) error {
		return channel.ExchangeDeclarePassive(exchange, amqp.ExchangeTopic, true, false, false, false, nil)
	})
}

// create creates a durable topic exchange, unless one with that name exists.
func (c *connection) create(ctx context.Context, exchange string, args amqp.Table) (created bool, err error) {
	switch err := c.find(ctx, exchange); code(err) {
	case amqp.NotFound:
		err = c.declare(ctx, exchange, amqp.ExchangeTopic, args)
		return err == nil, err
	case amqp.AccessRefused: // a user who may only write cannot always look
		return false, nil
	default:
		return false, err
	}
}

// declare creates a durable exchange. If it exists and differs, the error says how.
func (c *connection) declare(ctx context.Context, exchange, kind string, args amqp.Table) error {
	return c.ask(ctx, func(channel *amqp.Channel) error {
		return channel.ExchangeDeclare(exchange, kind, true, false, false, false, args)
	})
}

// close says goodbye if the server listens, so that its log has no warning.
func (c *connection) close() {
	timer := time.AfterFunc(closeLimit, func() { _ = c.socket.Close() })
	defer timer.Stop()
	_ = c.Close()
	_ = c.socket.Close()
}

// createsForReplay reports whether a replay with a prefix creates its exchange, given the option exchange.
func createsForReplay(prefix, live string) bool {
	return prefix != "" && live != "" && !strings.Contains(live, "{") && len(prefix+live) <= config.MaxShortString
}

// prepareReplay creates the exchange of a replay with a prefix, if its name is known and it is missing.
func (c *connection) prepareReplay(ctx context.Context, live string, cfg broker.Config) error {
	exchange := cfg.Route.TopicPrefix + live
	if !createsForReplay(cfg.Route.TopicPrefix, live) {
		return nil
	}
	// A policy may give all exchanges an alternate exchange, whose queues would get the replay. An argument takes precedence over it.
	created, err := c.create(ctx, exchange, amqp.Table{"alternate-exchange": exchange})
	switch {
	case code(err) == amqp.AccessRefused:
		return broker.NewError(
			sink.Fatal, "a replay has an exchange of its own: give the user the permissions configure, write and read on it, or let an administrator create it",
			fmt.Errorf("create exchange %q: %w", exchange, reason(err)),
		)
	case err != nil:
		return c.explain(err)
	case created && cfg.Created != nil:
		cfg.Created("exchange " + exchange + "; the replay waits until a queue is bound to it")
	}
	return nil
}

// maxProbes limits the exchanges of a dry run that are checked, because each needs a connection.
const maxProbes = 20

// probeExpiration is no number. RabbitMQ refuses it after it has checked size, permission and exchange, and before it routes the message.
const probeExpiration = "probe of walferry"

// probe sends a message that RabbitMQ must refuse, so that no exchange gets it. It returns any other refusal, or the alarm that keeps the server
// from reading. It closes c, because the client ends a connection on which a closed channel still gets an answer.
func (c *connection) probe(ctx context.Context, to address, size int) (alarm string, err error) {
	defer c.close()
	blocked, alarms := c.NotifyBlocked(make(chan amqp.Blocking, 8)), make(chan string, 1)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for b := range blocked {
			if b.Active && len(alarms) == 0 {
				alarms <- alarmed(b.Reason)
				cancel()
			}
		}
	}()
	err = c.ask(ctx, func(channel *amqp.Channel) error {
		if err := channel.Tx(); err != nil { // for other servers that speak AMQP
			return err
		}
		probe := amqp.Publishing{Expiration: probeExpiration, Body: make([]byte, size)}
		if err := channel.PublishWithContext(ctx, to.exchange, to.key, false, false, probe); err != nil {
			return err
		}
		return channel.TxRollback()
	})
	switch {
	case len(alarms) > 0:
		return <-alarms, nil
	case err != nil && !strings.Contains(err.Error(), probeExpiration):
		return "", err
	}
	return "", nil
}

// explain returns the failure for an error of an open connection. Whatever was not confirmed may be stored or not.
func (c *connection) explain(err error) error {
	if _, ok := errors.AsType[*amqp.Error](err); !ok {
		return fmt.Errorf("RabbitMQ at %s: %w", c.login.Addr, err)
	}
	if code(err) == amqp.AccessRefused {
		return broker.NewError(
			sink.Fatal, "the user needs the permission write on the exchange, and any topic permission must allow the routing key; an internal exchange takes no events",
			fmt.Errorf("%w: %w", ErrForbidden, reason(err)),
		)
	}
	return broker.NewError(sink.Retry, "", fmt.Errorf("the connection to RabbitMQ at %s has ended: %w", c.login.Addr, broker.Disconnected(reason(err))))
}

// blame returns the failure of a message that was alone on a channel when the server closed it, or nil if the message is not the cause.
func (c *connection) blame(exchange string, err error) error {
	switch code(err) {
	case amqp.AccessRefused:
		return c.explain(err)
	case amqp.NotFound:
		return broker.NewError(
			sink.Fatal, "`walferry init` creates the exchanges whose names it knows; create any other yourself, as a durable exchange",
			fmt.Errorf("exchange %q does not exist in virtual host %q", exchange, c.login.VHost),
		)
	case amqp.PreconditionFailed, amqp.ContentTooLarge:
		if text := reason(err); strings.Contains(text.Error(), "message size") {
			return broker.NewRefusal("raise max_message_size in rabbitmq.conf, or lower sink.max_record to it", text)
		}
		// Other reasons may quote a header.
		return broker.NewRefusal("RabbitMQ's log says why", errors.New("it violates a precondition of RabbitMQ"))
	}
	return nil
}
