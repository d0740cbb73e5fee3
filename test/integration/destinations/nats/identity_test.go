package nats

import (
	"bytes"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/testkit/site"
)

// redate changes the year in which a stream says it was created. nats-server 2.12 changes that time after restarts, and 2.15 does not.
func (w *wire) redate(stream, year string) {
	w.set(func() {
		w.down = func(frame []byte, _ func()) bool {
			if bytes.Contains(frame, []byte(`"name":"`+stream+`"`)) {
				_, created, _ := bytes.Cut(frame, []byte(`"created":"`))
				copy(created, year)
			}
			return true
		}
	})
}

func TestAnotherTimeOfCreationIsNoLoss(t *testing.T) {
	t.Parallel()
	w, s, between := shared(t), site.New(t), new(wire)
	s.Configure(`databases: [{name: $NAME, dsn: '$DSN', source: poll, outbox: [{table: outbox, time_column: created_at, topic: '` + w.name + `.{aggregatetype}'}]}]
sink: {nats: {url: '` + between.listen(t, w.Nodes[0].Addr()) + `', stream: {name: ` + w.name + `}}}`)
	s.Do(0, "init")
	for i, year := range []string{"2101", "2102", "2103"} {
		bridge := s.Run()
		insert(s, i, i)
		w.awaitMessages(i + 1)
		bridge.Stop()
		between.redate(w.name, year)
		s.Do(0, "prune --keep 1ms")
		if said := s.Said(); strings.Contains(said, "was deleted") || strings.Contains(said, "has lost") {
			t.Fatal("a loss is reported")
		}
	}
	if left := s.Query("SELECT count(*) FROM outbox"); left != "0" {
		t.Errorf("prune has left %s rows", left)
	}
}

func TestOnlyAMessageTellsWhetherAStreamIsTheSame(t *testing.T) {
	t.Parallel()
	w, between := shared(t), new(wire)
	stream, b, cfg := w.stream(nil), w.broker(), w.config()
	b.Dial = between.dial
	for range 2 { // the second sink has seen the stream after the acknowledgement
		s := open(t, b, cfg).send(order("a", 1)).flush()
		cfg.Ends = s.Sink.(broker.LossWatcher).Ends()
		s.Close()
	}
	between.redate(w.name, "2001") // no message is older than that
	if lost := open(t, b, cfg).lost(); lost != "" {
		t.Errorf("it reports the loss %s", lost)
	}
	must(t, stream.Purge(t.Context()))
	open(t, b, cfg).awaitLoss("which would tell whether it was replaced")
}

func TestReplacedStreamThatContinuesTheSequence(t *testing.T) {
	t.Parallel()
	w := shared(t)
	w.stream(nil)
	s := open(t, w.broker(), w.config()).send(order("a", 1)).flush()
	must(t, w.js.DeleteStream(t.Context(), w.name))
	w.stream(func(c *jetstream.StreamConfig) { c.FirstSeq = 2 })
	s.send(order("a", 2)).flush().awaitLoss("stream " + w.name)
}
