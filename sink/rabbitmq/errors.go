package rabbitmq

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/sink"
)

var (
	// ErrLogin reports a user, password or certificate that RabbitMQ does not accept.
	ErrLogin = errors.New("RabbitMQ does not accept the login")
	// ErrForbidden reports an exchange or a routing key that the user may not publish to.
	ErrForbidden = errors.New("RabbitMQ forbids it")
)

// code returns the reply code with which the server has closed a channel or a connection, or 0.
func code(err error) int {
	if e, ok := errors.AsType[*amqp.Error](err); ok && e.Server {
		return e.Code
	}
	return 0
}

// refusesMessage reports whether the server has closed a channel because of one of its messages.
func refusesMessage(err error) bool {
	return slices.Contains([]int{amqp.AccessRefused, amqp.NotFound, amqp.PreconditionFailed, amqp.ContentTooLarge}, code(err))
}

// reason returns err without the client's decoration.
func reason(err error) error {
	if e, ok := errors.AsType[*amqp.Error](err); ok {
		return errors.New(e.Reason)
	}
	return err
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

// unbound says why a message was returned.
func unbound(exchange, key string) string {
	if exchange == "" {
		return fmt.Sprintf("no queue takes the events with routing key %q: the default exchange needs a durable queue with that name", key)
	}
	return fmt.Sprintf("no queue takes the events with routing key %q: bind a durable queue to exchange %q with that key", key, exchange)
}

// nacked says why a message was refused.
func nacked(exchange, key string) string {
	return fmt.Sprintf("a queue refuses the events with routing key %q of exchange %q: it is full or unavailable; `rabbitmqctl list_queues name state messages` shows it", key, exchange)
}

// alarmed says why the server does not read. cause is such as "low on memory".
func alarmed(cause string) string {
	return "RabbitMQ blocks all publishers, because it is " + cause + ": `rabbitmq-diagnostics alarms` names the node"
}

const checkAddress = "check that RabbitMQ runs, and the host and port in sink.rabbitmq.url: it must be the port of AMQP, with amqps:// if it has TLS, and otherwise amqp://"

// explainSocket names the setting in the error of a connection that has failed before AMQP.
func explainSocket(err error) error {
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case match.Of[tls.RecordHeaderError](err):
		return hint.Contact("this port does not speak TLS: use amqp:// in sink.rabbitmq.url, or the port for TLS, which is usually 5671", err)
	case match.Of[*tls.CertificateVerificationError](err):
		return hint.Contact("check the CA, the host name and the validity of the certificate; "+
			"sink.rabbitmq.ca_file names a private CA, and sink.rabbitmq.server_name another host name", err)
	case match.TLSAlert(err):
		return hint.Contact("RabbitMQ rejects the TLS handshake: it may require a client certificate, or one from another CA; "+
			"set sink.rabbitmq.cert_file and sink.rabbitmq.key_file", err)
	}
	return hint.Contact(checkAddress, err)
}
