// Package loopback is a broker that exists only in a test. It posts each event as JSON, and the status 204 says that the event is stored.
package loopback

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/window"
)

var errNotStored = errors.New("the listener has not confirmed the event")

// Broker implements broker.Broker.
type Broker struct {
	Config config.Loopback
}

// Open implements broker.Broker.
func (b Broker) Open(ctx context.Context, cfg broker.Config) (sink.Sink, error) {
	l := &link{url: b.Config.URL, client: &http.Client{Transport: &http.Transport{}}}
	l.ctx, l.cancel = context.WithCancel(context.WithoutCancel(ctx)) // the sink lives until Close
	l.sink = window.New(cfg, window.Limits{Pending: 1024, Sent: 1, Answer: time.Minute}, l)
	return l.sink, nil
}

// Classify implements broker.Broker.
func (Broker) Classify(err error) (class sink.Class, hint string, ok bool) {
	if errors.Is(err, errNotStored) || errors.Is(err, window.ErrUnanswered) {
		return sink.Retry, "", true
	}
	return "", "", false
}

// Traits implements broker.Broker.
func (b Broker) Traits() broker.Traits {
	return broker.Traits{Name: "the listener at " + b.Config.URL, SeparatesPrefixes: true}
}

// link implements window.Link. It keeps the body of the request with each message.
type link struct {
	url    string
	client *http.Client
	ctx    context.Context
	cancel context.CancelFunc
	sink   *window.Sink[[]byte]
}

func (l *link) Prepare(_ context.Context, m *window.Message[[]byte], _ *decode.Event) (err error) {
	headers := map[string][]byte{}
	for _, h := range m.Headers {
		headers[h.Key] = h.Value
	}
	m.Data, err = json.Marshal(map[string]any{"topic": m.Topic, "partition": m.Partition, "key": m.Key, "value": m.Value, "headers": headers})
	return err
}

func (l *link) Send(m *window.Message[[]byte]) error {
	request, err := http.NewRequestWithContext(l.ctx, http.MethodPost, l.url, bytes.NewReader(m.Data))
	if err != nil {
		return err
	}
	response, err := l.client.Do(request)
	if err != nil {
		return fmt.Errorf("%w: %w", errNotStored, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusNoContent {
		return fmt.Errorf("%w: it answers %s", errNotStored, response.Status)
	}
	l.sink.Ack(m, -1)
	return nil
}

func (l *link) Close() {
	l.cancel()
	l.client.CloseIdleConnections()
}
