package consume

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// health collects what the client and the watcher find out.
type health struct {
	end  func(error)   // ends Run with an error
	look chan struct{} // asks the watcher to look now

	mu             sync.Mutex
	connect, group incident
	start          error           // why assigned partitions have not begun
	missing        map[string]bool // topics that did not exist at some time
}

type incident struct {
	err error
	at  time.Time
}

// recent returns the error, unless the client would have repeated it by now.
func (i incident) recent() error {
	if time.Since(i.at) > 10*time.Second {
		return nil
	}
	return i.err
}

// OnBrokerConnect is a hook of the client. Polls return no network errors, and those of TLS and SASL only after kgo.MetadataMinAge.
func (h *health) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err == nil {
		return
	}
	err = fmt.Errorf("connect to broker %s:%d: %w", broker.Host, broker.Port, err)
	refused := errors.Is(err, kerr.SaslAuthenticationFailed) || errors.Is(err, kerr.UnsupportedSaslMechanism) || errors.Is(err, kerr.IllegalSaslState)
	if refused && !isThrottled(err) {
		h.end(fmt.Errorf("consume: Kafka refuses the login, check the option kgo.SASL: %w", err))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.connect = incident{err, time.Now()}
}

// isThrottled reports whether Amazon MSK has refused a login only because too many have come within a second.
func isThrottled(err error) bool {
	return errors.Is(err, kerr.SaslAuthenticationFailed) && strings.Contains(err.Error(), "Too many connects")
}

// OnGroupManageError is a hook of the client.
func (h *health) OnGroupManageError(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.group = incident{err, time.Now()}
}

func (h *health) starting(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.start = err
}

func (h *health) miss(topic string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.missing[topic] = true
}

func (h *health) wasMissing(topic string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.missing[topic]
}

// explain adds the likely cause to the error of a request.
func (h *health) explain(err error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if cause := h.connect.recent(); cause != nil {
		return fmt.Errorf("%w; check the address, and whether the listener needs TLS or SASL", cause)
	}
	return err
}

// membership returns why the consumer is no working member of its group.
func (h *health) membership(joined, assigned bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.start != nil:
		return fmt.Errorf("store where the group begins: %w", h.start)
	case assigned:
	case h.group.recent() != nil:
		return fmt.Errorf("join the group: %w", h.group.err)
	case !joined:
		return errors.Join(errors.New("it has not joined its group yet, which may be waiting for a slow or dead member"), h.connect.recent())
	}
	return nil
}
