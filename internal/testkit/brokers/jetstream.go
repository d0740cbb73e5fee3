package brokers

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

type jetStream struct {
	site     *site.Site
	cluster  *servers.NATSCluster
	read     map[string]uint64 // the last sequence, by stream
	messages []site.Message
}

// JetStream starts a NATS server for one Site.
func JetStream(s *site.Site) site.Broker { return startNATS(s, servers.NATSOptions{}) }

// BreakableJetStream starts three NATS servers for one Site. crash kills the next of them, and starts it again.
func BreakableJetStream(s *site.Site) (_ site.Broker, crash func()) {
	j, crashes := startNATS(s, servers.NATSOptions{Nodes: 3}), 0
	return j, func() {
		node := j.cluster.Nodes[crashes%len(j.cluster.Nodes)]
		crashes++
		s.Check(node.Kill())
		s.Check(node.Start(s.T.Context()))
	}
}

func startNATS(s *site.Site, opts servers.NATSOptions) *jetStream {
	cluster, err := servers.NATS(s.T.Context(), opts)
	s.Check(err)
	s.T.Cleanup(func() { _ = cluster.Close() })
	return &jetStream{site: s, cluster: cluster, read: map[string]uint64{}}
}

func (j *jetStream) Keys() site.Keys { return site.Keys{Sink: "nats: {url: '" + j.Address() + "'}"} }

func (j *jetStream) Address() string { return j.cluster.URL() }

func (*jetStream) Listen() {}

func (j *jetStream) Messages() []site.Message {
	j.site.T.Helper()
	site.Await(j.site.T, "the streams to be read", func() error { // a stream may be electing its leader
		if err := j.readStreams(j.site.T.Context()); err != nil {
			return fmt.Errorf("after %d messages: %w", len(j.messages), err)
		}
		return nil
	})
	return j.messages
}

// readStreams appends the new messages of all streams but those of the state.
func (j *jetStream) readStreams(ctx context.Context) error {
	conn, err := nats.Connect(j.Address())
	if err != nil {
		return err
	}
	defer conn.Close()
	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	var names []string
	list := js.StreamNames(ctx)
	for name := range list.Name() {
		if !strings.HasPrefix(name, "KV_") && name != "walferry_dead_letters" {
			names = append(names, name)
		}
	}
	for _, name := range names {
		err := ReadStream(ctx, js, name, j.read[name], func(m jetstream.Msg, sequence uint64) {
			got := site.Message{Topic: m.Subject(), Key: m.Headers().Get("walferry-key"), Value: string(m.Data()), Headers: map[string]string{}}
			for header := range m.Headers() {
				got.Headers[header] = m.Headers().Get(header)
			}
			j.messages, j.read[name] = append(j.messages, got), sequence
		})
		if err != nil {
			return err
		}
	}
	return list.Err()
}

// ReadStream visits the messages that a stream has now after a sequence number, in order. After an error, the caller may continue from the
// last one that was visited.
func ReadStream(ctx context.Context, js jetstream.JetStream, name string, after uint64, visit func(m jetstream.Msg, sequence uint64)) error {
	stream, err := js.Stream(ctx, name)
	if err != nil || stream.CachedInfo().State.LastSeq <= after {
		return err
	}
	consumer, err := stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
		AckPolicy: jetstream.AckNonePolicy, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: after + 1, InactiveThreshold: site.Patience,
	})
	if err != nil {
		return err
	}
	defer stream.DeleteConsumer(ctx, consumer.CachedInfo().Name) //nolint:errcheck // it also ends by itself
	for got, want := uint64(0), consumer.CachedInfo().NumPending; got < want; {
		before := got
		batch, err := consumer.Fetch(int(min(want-got, 1000)), jetstream.FetchMaxWait(5*time.Second))
		if err != nil {
			return err
		}
		for m := range batch.Messages() {
			meta, err := m.Metadata()
			if err != nil {
				return err
			}
			got++
			if meta.Sequence.Consumer != got { // a delivery has arrived after its fetch was given up
				return fmt.Errorf("stream %s: got delivery %d, want %d", name, meta.Sequence.Consumer, got)
			}
			after = meta.Sequence.Stream
			visit(m, after)
		}
		if got == before {
			return fmt.Errorf("stream %s: got %d of %d messages", name, got, want)
		}
	}
	return checkAllRead(ctx, stream, after)
}

// checkAllRead asks the stream's leader whether it had a message after last. A consumer cannot tell, because its replica may be behind.
func checkAllRead(ctx context.Context, stream jetstream.Stream, last uint64) error {
	next, err := stream.GetMsg(ctx, last+1, jetstream.WithGetMsgSubject(">"))
	switch info := stream.CachedInfo(); {
	case errors.Is(err, jetstream.ErrMsgNotFound):
		return nil
	case err == nil && next.Sequence <= info.State.LastSeq:
		return fmt.Errorf("stream %s: the consumer has ended before sequence %d", info.Config.Name, next.Sequence)
	}
	return err
}
