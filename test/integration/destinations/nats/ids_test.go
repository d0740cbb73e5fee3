package nats

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestIDDropsOnlyTheRepeatsOfABridge(t *testing.T) {
	t.Parallel()
	row := func(ev *decode.Event) {
		ev.Position, ev.Committed, ev.Layout = event.Position{}, time.Time{}, &decode.Layout{Schema: "public", Table: "outbox"}
	}
	same := func(*decode.Event) {}
	for name, test := range map[string]struct {
		both, second func(*decode.Event)
		database     string
		command      bool
		want         int
	}{
		"crash":                     {both: same, second: same, want: 1},
		"crash while polling":       {both: row, second: same, want: 1},
		"command":                   {both: same, second: same, command: true, want: 2},
		"command that reads rows":   {both: row, second: same, command: true, want: 2},
		"other database":            {both: same, second: same, database: "other/slot", want: 2},
		"other subject":             {both: same, second: func(ev *decode.Event) { ev.AggregateType = []byte("invoice") }, want: 2},
		"next element of an array":  {both: same, second: func(ev *decode.Event) { ev.Position.Index++ }, want: 2},
		"same place after restore":  {both: same, second: func(ev *decode.Event) { ev.Committed = ev.Committed.Add(time.Microsecond) }, want: 2},
		"row that is written again": {both: row, second: func(ev *decode.Event) { ev.XID++ }, want: 2},
		"row with other content":    {both: row, second: func(ev *decode.Event) { ev.Payload = []byte("other") }, want: 2},
		"row of another table":      {both: row, second: func(ev *decode.Event) { ev.Layout.Table = "other" }, want: 2},
	} {
		t.Run(name, func(t *testing.T) {
			w := shared(t)
			w.stream(nil)
			b, cfg, ev := w.broker(), w.config(), order("a", 1)
			cfg.Resumes = !test.command
			test.both(ev)
			open(t, b, cfg).send(ev).flush().Close()
			test.second(ev)
			if test.database != "" {
				b.Database = test.database
			}
			open(t, b, cfg).send(ev).flush()
			if got := len(w.stored()); got != test.want {
				t.Errorf("got %d messages, want %d", got, test.want)
			}
		})
	}
}

func TestRememberedIDOfAPurgedMessage(t *testing.T) {
	t.Parallel()
	w := shared(t)
	stream := w.stream(nil)
	open(t, w.broker(), w.config()).send(order("a", 1), order("a", 2)).flush()
	must(t, stream.Purge(t.Context()))
	for range 2 { // the second crash repeats nothing
		open(t, w.broker(), w.config()).send(order("a", 1), order("a", 2)).flush()
		w.holds("a1 a2")
	}
}

func TestConsumedMessageIsNotRepeated(t *testing.T) {
	t.Parallel()
	w := shared(t)
	stream := w.stream(func(c *jetstream.StreamConfig) { c.Retention = jetstream.WorkQueuePolicy })
	open(t, w.broker(), w.config()).send(order("a", 1)).flush()
	w.consume(stream, 1)
	open(t, w.broker(), w.config()).send(order("a", 1)).flush()
	info, err := stream.Info(t.Context())
	must(t, err)
	if info.State.LastSeq != 1 {
		t.Errorf("the stream has got %d messages, want 1", info.State.LastSeq)
	}
}

// consume acknowledges the next n messages of a work queue, and waits until they are gone.
func (w *world) consume(stream jetstream.Stream, n int) {
	w.t.Helper()
	c, err := stream.CreateOrUpdateConsumer(w.t.Context(), jetstream.ConsumerConfig{Durable: "worker"})
	must(w.t, err)
	for range n {
		m, err := c.Next()
		must(w.t, err)
		must(w.t, m.DoubleAck(w.t.Context()))
		meta, err := m.Metadata()
		must(w.t, err)
		site.Await(w.t, "its deletion", func() error {
			if _, err := stream.GetMsg(w.t.Context(), meta.Sequence.Stream); !errors.Is(err, jetstream.ErrMsgNotFound) {
				return errors.New("it is still there")
			}
			return nil
		})
	}
}
