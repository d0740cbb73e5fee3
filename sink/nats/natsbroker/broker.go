// Package natsbroker is the broker NATS JetStream. The subject of a message is its topic, and any stream may take it.
//
// The traps of JetStream, and of its client:
//   - It may refuse one message and store the next. So each key has one unanswered message or atomic batch: see package window.
//   - Another stream that gets the messages of a batch refuses them, and its answer is not heard. See link.takesBatches.
//   - It refuses a whole batch for one id that it remembers. See link.batchAnswered and link.recall.
//   - An account may map a subject to another, so only the answer tells which stream has a message. See link.answered.
//   - It answers nothing while a leader moves, and the client's asynchronous publisher then waits without end or reorders. So the sink uses
//     plain requests, and sends a message again with the same id.
//   - It acknowledges and drops a message whose id it remembers, even if it no longer has the first one. See link.identify and link.verify.
//   - A stream with interest retention acknowledges and drops what no consumer wants. See target.refuses.
//   - It acknowledges before it syncs, and a stream can be deleted under a running bridge. See lossWatch.
//   - The client trims header values and replaces their line breaks, and the server obeys headers named Nats-*. See encoder.
//   - A missing right gets no answer, but an error on the connection. That ends the Conn.
//   - Direct gets, which the client prefers, may be answered by a replica that lags. So Conn asks the leader itself.
//
// test/integration/destinations/nats tests it on real servers, and examples/nats consumes its messages.
package natsbroker

import (
	"context"
	"net"
	"strings"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
)

// Broker implements broker.Broker, broker.Prepared, broker.Checked and broker.Readable.
type Broker struct {
	config.NATS
	Database     string    // the key of the database's checkpoint
	Topics       []string  // patterns for the topics of its events
	CloudEvents  []string  // patterns for the topics that may get CloudEvents
	MaxRecords   int       // limits the number of unacknowledged messages
	DefaultSized int       // the number of streams in the configuration that share the room
	Refusals     *Refusals // may be nil
	Log          zerolog.Logger
	Dial         func(ctx context.Context, network, addr string) (net.Conn, error) // may be nil
}

// Traits implements broker.Broker.
func (b Broker) Traits() broker.Traits {
	return broker.Traits{Name: "NATS at " + strings.Join(b.Servers(), ","), Sequenced: true, SeparatesPrefixes: true}
}
