package kafkabroker

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/sink/kafka/contact"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// contactTimeout limits the first contact of ContactedClient.
const contactTimeout = 30 * time.Second

// Watched returns a copy of b that can Explain the errors of its clients.
func (b Broker) Watched() Broker {
	if b.contact == nil {
		b.contact = b.Shared.contacts.Of(b.Kafka, b.Sharing(nil).Access)
	}
	return b
}

// Explain returns a failed first contact as a *hint.ContactError, and any other error as it is. b must come from Watched.
func (b Broker) Explain(err error) error {
	err = b.contact.Explain(err)
	if match.Of[*AdvertisedError](err) && !match.Of[*hint.ContactError](err) { // other brokers answer
		return hint.Contact(contact.CheckAdvertised, err)
	}
	return err
}

// ContactedClient is Client for a caller whose errors do not pass Explain. In a command that has not reached the brokers yet, it does that first.
func (b Broker) ContactedClient(ctx context.Context) (ClientOptions, error) {
	b = b.Watched()
	opts, err := b.Client()
	belongsToBridge := b.Clients != nil
	if err != nil || belongsToBridge || b.contact.Made() {
		return opts, err
	}
	ctx, cancel := context.WithTimeout(ctx, contactTimeout)
	defer cancel()
	if err := reachAnyBroker(ctx, opts); err != nil {
		return nil, b.Explain(fmt.Errorf("connect to Kafka: %w", kafkaclient.WithCause(ctx, err)))
	}
	return opts, nil
}

// reachAnyBroker returns nil as soon as a broker answers at its advertised address.
func reachAnyBroker(ctx context.Context, opts ClientOptions) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	client, err := kafkaclient.NewClient(ctx, opts...)
	if err != nil {
		return err
	}
	defer client.Close()
	defer stop() // cancel first, or closing the client would wait for the other brokers
	if err := kafkaclient.Greet(ctx, client); err != nil {
		return err
	}
	brokers := client.DiscoveredBrokers()
	results := make(chan error, len(brokers))
	for _, broker := range brokers {
		go func() { results <- kafkaclient.Greet(ctx, retrying{broker}) }()
	}
	for range brokers {
		if err = <-results; err == nil {
			break
		}
	}
	return err
}

// retrying repeats a request whose connection breaks.
type retrying struct{ *kgo.Broker }

func (r retrying) Request(ctx context.Context, request kmsg.Request) (kmsg.Response, error) {
	return r.RetriableRequest(ctx, request)
}

// afterContact is the logger of a command. It is silent during the first contact, whose error says more than the client's warnings.
type afterContact struct {
	kgo.Logger
	contact *contact.Record
}

func (l afterContact) Level() kgo.LogLevel {
	if !l.contact.Made() {
		return kgo.LogLevelNone
	}
	return l.Logger.Level()
}
