package services

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/site"
)

// startDLQ starts `walferry dlq` for the broker at an address. Its database does not exist.
func startDLQ(t *testing.T, at address, args ...string) *site.Process {
	t.Helper()
	sink := fmt.Sprintf("sink: {%s: {url: '%s'}}\nstate: {store: postgres}", at.Broker, at.URL)
	if at.Broker == "kafka" {
		sink = "kafka: {brokers: '" + at.URL + "'}"
	}
	dir := t.TempDir()
	text := fmt.Sprintf("databases: [{name: d, dsn: 'host=%s dbname=d', slot: s, publication: p, outbox: [{table: t}]}]\n%s", dir, sink)
	must(t, os.WriteFile(filepath.Join(dir, "walferry.yaml"), []byte(text), 0o600))
	args = slices.Concat([]string{"dlq"}, args, []string{"-c", filepath.Join(dir, "walferry.yaml")})
	return site.Launch(t, exec.Command(site.Binary(t), args...), io.Discard)
}

// dlq runs the command, and checks its exit code and a part of its output. It first waits until RabbitMQ has noticed the end of the last one.
func (s *subscription) dlq(code int, want string, args ...string) string {
	s.t.Helper()
	var command *site.Process
	eventually(s.t, "no other client reads", func() bool {
		command = startDLQ(s.t, s.address(), args...)
		command.Wait()
		return want == busy || !strings.Contains(command.Output(), busy)
	})
	output := command.Output()
	if got := command.Wait(); got != code || !strings.Contains(output, want) {
		s.t.Fatalf("dlq %q: got exit code %d, want %d and %q in:\n%.2000s", args, got, code, want, output)
	}
	return output
}

const busy = "another client reads"

func (s *subscription) replay(code int, want string) {
	s.t.Helper()
	s.dlq(code, want, "replay", s.address().DeadLetters, "--group", s.address().Group)
}

// countDeadLetters is for letters that a test wants to replay: on RabbitMQ, reading them would remove them.
func countDeadLetters(letters *atomic.Int64) []subscribe.Hooks {
	return []subscribe.Hooks{{Result: func(r subscribe.Result) {
		if r.Outcome == subscribe.DeadLetter {
			letters.Add(1)
		}
	}}}
}

// giveUp starts a consumer, and lets it make dead letters of new records. It handles them if they come again.
func (s *subscription) giveUp(records, keys int) *instance {
	s.t.Helper()
	var letters atomic.Int64
	i := s.start(subscribe.Config{Attempts: 1, Hooks: countDeadLetters(&letters)}, func(ctx context.Context, m event.Message) error {
		equal(s.t, "topic", m.Topic, s.address().Topic)
		if m.Headers[subscribe.HeaderGroup] == "" {
			return errors.New("a bug")
		}
		return s.note(ctx, m)
	})
	s.produce(records, keys)
	eventually(s.t, "all are dead letters", func() bool { return letters.Load() == int64(records) })
	i.awaitReady(true)
	return i
}

// Two groups share the place of their dead letters.
func TestSubscribeListAndReplay(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		if q, ok := s.carrier.(interface{ keepLetters(limit int) }); ok {
			q.keepLetters(-1)
		}
		at, other := s.address(), s.config(subscribe.Config{Attempts: 1})
		other.Group += ".other"
		var calls atomic.Int64
		bystander := s.run(s.consumer(other, func(_ context.Context, m event.Message) error {
			calls.Add(1)
			if string(m.Value) == "7" && m.Headers[subscribe.HeaderGroup] == "" {
				return errors.New("another bug")
			}
			return nil
		}))
		bystander.awaitReady(true)
		i := s.giveUp(50, 3)
		bystander.awaitStatus("all is handled", func(status subscribe.Status) bool { return calls.Load() == 50 && status.Lag == 0 })
		list := s.dlq(0, at.DeadLetters+": 51\n", "list", at.DeadLetters)
		equal(s.t, "lines with group and topic", strings.Count(list, "  "+at.Group+"  "+at.Topic), 50)
		equal(s.t, "lines with the reason", strings.Count(s.dlq(0, "", "list", at.DeadLetters, "--json"), `"reason":"a bug"`), 50)
		s.dlq(1, "Config.DeadLetters", "list", at.DeadLetters+"-misspelt")
		s.dlq(1, "consumer group", "replay", at.DeadLetters, "--group", "misspelt")

		s.replay(0, ": 50 sent")
		s.await(50)
		s.replay(0, ": 0 sent")
		s.dlq(0, at.DeadLetters+": 1\n", "list", at.DeadLetters)
		i.stop()
		s.once(50)
		s.dlq(0, ": 1 sent", "replay", at.DeadLetters, "--group", other.Group)
		eventually(s.t, "the other group gets its letter", func() bool { return calls.Load() > 50 })
		bystander.stop()
		equal(s.t, "calls of the other group", calls.Load(), 51)
	})
}

// killReplayAfter kills `dlq replay` when so many bytes from it have reached the broker.
func (s *subscription) killReplayAfter(bytes int64) {
	s.t.Helper()
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	must(s.t, err)
	defer proxy.Close()
	at, target := s.address(), ""
	at.URL = changed(s.t, at.URL, func(u *url.URL) { target, u.Host = u.Host, proxy.Addr().String() })
	replay := startDLQ(s.t, at, "replay", at.DeadLetters, "--group", at.Group)
	go func() {
		<-replay.Done // it is killed, or Accept or CopyN fails
		proxy.Close()
	}()
	client, err := proxy.Accept()
	must(s.t, err)
	defer client.Close()
	server, err := net.Dial("tcp", target)
	must(s.t, err)
	defer server.Close()
	go func() { _, _ = io.Copy(client, server) }()
	_, err = io.CopyN(server, client, bytes)
	must(s.t, errors.Join(err, replay.Cmd.Process.Kill()))
}

func testKilledReplays(s *subscription) {
	i := s.giveUp(100, 3)
	for n := range int64(3) {
		s.dlq(0, "", "list", s.address().DeadLetters)
		s.killReplayAfter(5000 + 250*n) // at different points in the handling of a letter
	}
	s.await(1)
	s.replay(0, " sent to ")
	s.await(100)
	i.stop()
}

func TestJetStreamReplayIsKilled(t *testing.T) {
	_, s := onJetStream(t)
	testKilledReplays(s)
}

// The values are too large for the stream of dead letters. The second one has expired when it is replayed.
func TestJetStreamReplayRestoresValues(t *testing.T) {
	j, s := onJetStream(t)
	value, got := strings.Repeat("x", 16<<10), make(chan event.Message, 2)
	s.start(subscribe.Config{Attempts: 1}, func(_ context.Context, m event.Message) error {
		if m.Headers[subscribe.HeaderGroup] == "" {
			return errors.New("a bug")
		}
		got <- m
		return nil
	})
	j.publish("events.order", "1", value)
	eventually(t, "a dead letter", func() bool { return len(j.deadLetters()) == 1 })
	s.replay(0, ": 1 sent")
	eventually(t, "it is handled", func() bool { return len(got) == 1 })
	e, err := event.Read(<-got)
	must(t, err)
	equal(t, "key and value", string(e.Key)+string(e.Data) == "1"+value, true)

	j.publish("events.order", "2", value)
	eventually(t, "another dead letter", func() bool { return len(j.deadLetters()) == 2 })
	equal(t, "open letters without a value", strings.Count(s.dlq(0, ": 1\n", "list", s.address().DeadLetters), withoutValue), 1)
	j.expire()
	s.replay(1, "not sent: the dead letter from events.order@2")
}

// No stream takes the subject under which the event is stored.
func TestJetStreamReplayRestoresTheValueOfATransformedEvent(t *testing.T) {
	j, s := onJetStream(t)
	transform := &jetstream.SubjectTransformConfig{Source: "orders.>", Destination: "part.{{partition(1)}}.>"}
	j.create(jetstream.StreamConfig{Name: "orders", Subjects: []string{"orders.>"}, SubjectTransform: transform})
	value := strings.Repeat("x", 16<<10)
	got := make(chan string, 1)
	cfg := s.config(subscribe.Config{Attempts: 1})
	cfg.Topics = []string{"part.0.>"}
	s.run(j.consumer(cfg, func(_ context.Context, m event.Message) error {
		if m.Headers[subscribe.HeaderGroup] == "" {
			return errors.New("a bug")
		}
		got <- string(m.Value)
		return nil
	}))
	j.publish("orders.1", "1", value)
	eventually(t, "a dead letter", func() bool { return len(j.deadLetters()) == 1 })
	s.replay(0, ": 1 sent")
	eventually(t, "it is handled", func() bool { return len(got) == 1 })
	equal(t, "it has the value", <-got == value, true)
}

// Sequences begin again in a new stream, and must not pass for those that were replayed.
func TestJetStreamReplayFromANewStream(t *testing.T) {
	j, s := onJetStream(t)
	i := s.giveUp(5, 1)
	s.replay(0, ": 5 sent")
	s.await(5)
	i.stop()
	must(t, j.js.DeleteStream(t.Context(), "dead"))
	j.create(j.dead.CachedInfo().Config)
	s.giveUp(3, 1)
	s.replay(0, ": 3 sent")
	s.await(8)
	s.once(8)
}

// failAll lets a consumer make dead letters of so many records, including replayed ones, and stops it.
func (s *subscription) failAll(records int64) {
	s.t.Helper()
	var calls atomic.Int64
	i := s.start(subscribe.Config{Attempts: 1}, func(context.Context, event.Message) error {
		calls.Add(1)
		return errors.New("a bug")
	})
	eventually(s.t, "all have failed", func() bool { return calls.Load() == records })
	i.stop()
}

// Replayed letters fail again, after a newer record of their key has failed.
func TestSubscribeLettersThatFailAgainKeepTheirOrder(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		if q, ok := s.carrier.(interface{ keepLetters(limit int) }); ok {
			q.keepLetters(-1)
		}
		s.produce(1, 1)
		for n := int64(1); n <= 3; n++ {
			s.failAll(n)
			if n < 3 {
				s.produce(1, 1)
			}
			s.replay(0, fmt.Sprintf(": %d sent", n))
		}
		s.start(subscribe.Config{Attempts: 1}, s.note)
		s.await(3)
	})
}

// The later letters of the key have the lower sequences.
func TestJetStreamLettersOfTwoStreamsKeepTheirOrder(t *testing.T) {
	j, s := onJetStream(t)
	s.produce(3, 1)
	s.failAll(3)
	must(t, j.js.DeleteStream(t.Context(), "events"))
	j.create(j.events.CachedInfo().Config)
	j.forgetPosition()
	s.giveUp(3, 1)
	s.replay(0, ": 6 sent")
	s.await(6)
}
