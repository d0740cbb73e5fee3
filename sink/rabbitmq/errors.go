package rabbitmq

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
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
