package services

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/natsjs"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/natsclient"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// jetStream is a carrier. Its stream also takes other subjects.
type jetStream struct {
	t            testing.TB
	cluster      *servers.NATSCluster
	js           jetstream.JetStream
	events, dead jetstream.Stream
}

func newJetStream(t testing.TB, nodes int) *jetStream {
	t.Helper()
	cluster, err := servers.NATS(t.Context(), servers.NATSOptions{Nodes: nodes})
	must(t, err)
	t.Cleanup(func() { cluster.Close() })
	conn := natsclient.Connect(t, cluster.URL(), nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond)).Conn()
	j := &jetStream{t: t, cluster: cluster}
	j.js, err = jetstream.New(conn, jetstream.WithDefaultTimeout(patience), jetstream.WithPublishAsyncTimeout(patience),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { t.Error(err) }))
	must(t, err)
	j.events = j.create(jetstream.StreamConfig{Name: "events", Subjects: []string{"events.>"}, Replicas: nodes})
	j.dead = j.create(jetstream.StreamConfig{Name: "dead", MaxMsgSize: 8 << 10})
	return j
}

func (j *jetStream) create(cfg jetstream.StreamConfig) jetstream.Stream {
	j.t.Helper()
	stream, err := j.js.CreateStream(j.t.Context(), cfg)
	must(j.t, err)
	return stream
}

func ownJetStream(t *testing.T) server {
	t.Helper()
	cluster, err := servers.NATS(t.Context(), servers.NATSOptions{})
	must(t, err)
	t.Cleanup(func() { cluster.Close() })
	return server{cluster.URL(), "sink: {nats: {url: '" + cluster.URL() + "'}}", cluster.Kill, cluster.Start}
}

func joinOnJetStream(url string, cfg subscribe.Config, handle subscribe.Handler) (subscribe.Consumer, error) {
	conn, err := nats.Connect(url, nats.MaxReconnects(-1), nats.RetryOnFailedConnect(true))
	if err != nil {
		return nil, err
	}
	js, err := jetstream.New(conn)
	if err != nil {
		return nil, err
	}
	return natsjs.New(cfg, handle, js)
}

func (j *jetStream) address() address {
	return address{"nats", j.cluster.URL(), "billing", "events.order", "dead"}
}

func (j *jetStream) expire() { must(j.t, j.events.Purge(j.t.Context())) }
func (j *jetStream) flush()  { <-j.js.PublishAsyncComplete() }

func (j *jetStream) send(key, value string) {
	m := &nats.Msg{Subject: "events.order", Data: []byte(value), Header: nats.Header{"walferry-key": {key}, "type": {key[len(key)-1:]}}}
	_, err := j.js.PublishMsgAsync(m, jetstream.WithStallWait(patience))
	must(j.t, err)
}

func (j *jetStream) consumer(cfg subscribe.Config, handle subscribe.Handler) (subscribe.Consumer, error) {
	return natsjs.New(cfg, handle, j.js)
}

func (j *jetStream) batchConsumer(cfg subscribe.Config, handle subscribe.BatchHandler) (subscribe.Consumer, error) {
	return natsjs.NewBatch(cfg, handle, j.js)
}

func (j *jetStream) publish(subject, key, value string) {
	_, err := j.js.PublishMsg(j.t.Context(), &nats.Msg{Subject: subject, Data: []byte(value), Header: nats.Header{"walferry-key": {key}}})
	must(j.t, err)
}

func (j *jetStream) deadLetters() (letters []event.Message) {
	info, err := j.dead.Info(j.t.Context())
	must(j.t, err)
	for i := range info.State.LastSeq {
		m, err := j.dead.GetMsg(j.t.Context(), i+1)
		must(j.t, err)
		letters = append(letters, event.Normalize(event.Message{Value: m.Data, Headers: event.Headers(m.Header)}))
	}
	return letters
}

// forgetPosition does what the error of a position that cannot be continued advises.
func (j *jetStream) forgetPosition() {
	bucket, err := j.js.KeyValue(j.t.Context(), natsjs.Bucket)
	must(j.t, err)
	must(j.t, bucket.Delete(j.t.Context(), "billing.events.order"))
}

func onJetStream(t *testing.T) (*jetStream, *subscription) {
	t.Helper()
	t.Parallel()
	j := newJetStream(t, 1)
	return j, newSubscription(t, j)
}

// The server stays away until the lease has ended.
func TestJetStreamAway(t *testing.T) {
	j, s := onJetStream(t)
	s.produce(100, 10)
	i := s.start(subscribe.Config{CommitInterval: 400 * time.Millisecond}, s.note)
	s.await(100)
	must(t, j.cluster.Kill())
	i.awaitReady(false)
	eventually(t, "the topic is given up", func() bool { return len(i.Status()) == 0 })
	must(t, j.cluster.Start(t.Context()))
	i.awaitReady(true)
	s.produce(100, 10)
	s.await(200)
	s.once(200)
}

// Two instances read a wildcard from a stream with three replicas, whose leader is killed.
func TestJetStreamLosesItsLeader(t *testing.T) {
	t.Parallel()
	j := newJetStream(t, 3)
	s := newSubscription(t, j)
	cfg := s.config(subscribe.Config{})
	cfg.Topics = []string{"events.*"}
	s.run(j.consumer(cfg, s.note))
	s.run(j.consumer(cfg, s.note))
	streamAnswers := func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := j.js.Publish(ctx, "events.a.probe", nil)
		return err == nil
	}
	eventually(t, "the first leader", streamAnswers) // a new stream does not answer on each node at once
	s.produce(100, 10)
	s.await(100)
	info, err := j.events.Info(t.Context())
	must(t, err)
	for _, node := range j.cluster.Nodes {
		if node.Name() == info.Cluster.Leader {
			must(t, node.Kill())
		}
	}
	eventually(t, "a new leader", streamAnswers)
	s.produce(100, 10)
	s.await(200)
}

// Another instance takes the lease, and then crashes. The first one ends its handler, and later gets the record again.
func TestJetStreamLeaseIsTaken(t *testing.T) {
	j, s := onJetStream(t)
	s.produce(1, 1)
	var calls atomic.Int32
	i := s.start(subscribe.Config{}, func(ctx context.Context, m event.Message) error {
		if calls.Add(1) > 1 {
			return s.note(ctx, m)
		}
		<-ctx.Done()
		equal(t, "cause", context.Cause(ctx), subscribe.ErrRevoked)
		return ctx.Err()
	})
	eventually(t, "the handler runs", func() bool { return calls.Load() == 1 })
	bucket, err := j.js.KeyValue(t.Context(), natsjs.Bucket)
	must(t, err)
	taken := time.Now()
	_, err = bucket.PutString(t.Context(), "billing.events.order", `{"stream":"events","sequence":1,"owner":"another","lease_ms":3000}`)
	must(t, err)
	s.await(1)
	if waited := time.Since(taken); waited < 3*time.Second {
		t.Errorf("the record was handled after %v, during the lease of another instance", waited)
	}
	i.stop()
	s.once(1)
}

func TestJetStreamOtherSubjectsMayExpire(t *testing.T) {
	j, s := onJetStream(t)
	i := s.start(subscribe.Config{}, s.note)
	for range 3 {
		s.produce(1, 1)
		j.publish("events.user", "1", "not for this group")
	}
	i.awaitStatus("all is passed", func(status subscribe.Status) bool { return status.Frontier == 7 })
	i.stop()
	j.expire()
	s.produce(1, 1)
	i = s.start(subscribe.Config{}, s.note)
	s.await(4)
	i.stop()
	s.once(4)
}

func TestJetStreamExpiresWhileTheConsumerIsFull(t *testing.T) {
	j, s := onJetStream(t)
	s.produce(100, 1)
	var fixed atomic.Bool
	i := s.start(subscribe.Config{MaxRecords: 10, MaxBackoff: time.Millisecond}, func(ctx context.Context, m event.Message) error {
		if !fixed.Load() {
			return errors.New("a bug")
		}
		return s.note(ctx, m)
	})
	i.awaitStatus("paused", func(status subscribe.Status) bool { return status.Paused })
	j.expire()
	s.produce(1, 1)
	fixed.Store(true)
	says(t, i.result(), "deleted messages")
	equal(t, "calls for the record after the gap", s.handled[100], 0)
}

// The new stream is longer than the old one. The command in the error lets the group continue.
func TestJetStreamCreatedAgain(t *testing.T) {
	j, s := onJetStream(t)
	s.produce(5, 1)
	i := s.start(subscribe.Config{}, s.note)
	s.await(5)
	i.stop()
	must(t, j.js.DeleteStream(t.Context(), "events"))
	i = s.start(subscribe.Config{}, s.note)
	eventually(t, "the stream is missed", func() bool { return strings.Contains(i.Ready().Error(), "no stream has this subject") })
	i.stop()
	j.create(j.events.CachedInfo().Config)
	s.produce(10, 1)
	err := s.start(subscribe.Config{}, s.note).result()
	says(t, err, "was created again")
	says(t, err, "nats kv del walferry_consumers billing.events.order")
	j.forgetPosition()
	i = s.start(subscribe.Config{}, s.note)
	s.await(15)
	i.stop()
	s.once(15)
}

func TestJetStreamDeadLetterTooLarge(t *testing.T) {
	j, s := onJetStream(t)
	j.send("1", strings.Repeat("x", 16<<10))
	s.start(subscribe.Config{Attempts: 1}, func(context.Context, event.Message) error { return errors.New("a bug") })
	eventually(t, "a dead letter", func() bool { return len(j.deadLetters()) == 1 })
	letter := j.deadLetters()[0]
	equal(t, "omitted, at", letter.Headers[subscribe.HeaderOmitted]+" "+letter.Headers[subscribe.HeaderOffset], "true 1")
}
