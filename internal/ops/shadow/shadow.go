// Package shadow publishes events beside a running Debezium, to other topics, and compares the records of both. It reads a temporary copy
// of Debezium's slot, which Postgres drops when the connection ends. It writes no checkpoint and no dead letter.
package shadow

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
)

// Options say how much to compare.
type Options struct {
	wiring.Options
	Prefix   string        // is put before the names of walferry's topics
	Duration time.Duration // how long to publish
	Events   int           // publishing ends earlier after so many events; the comparison keeps each in memory, without its bytes
	Wait     time.Duration // how long to wait for Debezium's records after that
	Say      func(string)  // is called with each line for the user
}

// kafkaTimeout limits each wait for the brokers.
const kafkaTimeout = time.Minute

type run struct {
	Options
	id        string // marks the records of this run
	report    Report
	published int
	topics    map[string]bool // walferry's
	oldest    time.Time       // the earliest time of a record
	decoder   *decode.Decoder
	router    *route.Router
	message   route.Message
	out       sink.Sink
	fail      context.CancelCauseFunc
	read      atomic.Uint64 // the LSN up to which WAL was read
}

// Run publishes and compares. Differences are no error, but it is one if there was nothing to compare.
func Run(ctx context.Context, o Options) (*Report, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	r := &run{Options: o, id: "shadow_" + strings.ToLower(rand.Text()[:10]), topics: map[string]bool{}, oldest: time.Now(), fail: fail}
	r.report.Differences = map[string]*Difference{}
	if err := r.run(ctx); err != nil {
		return nil, bridge.Explain(o.Database.Name, cmp.Or(context.Cause(ctx), err))
	}
	return &r.report, nil
}

func (r *run) run(ctx context.Context) (err error) {
	if r.Prefix == "" || route.IllegalTopic(r.Prefix+"x") != "" {
		return hint.Errorf("choose another --topic-prefix", "%q cannot be the prefix of topics", r.Prefix)
	}
	if err := r.publish(ctx); err != nil {
		return err
	}
	if r.report.Events == 0 {
		return hint.Errorf("write events while the command runs, raise --duration, or check the outbox tables of the configuration",
			"there was no event to compare in %s", r.Duration)
	}
	r.Say(fmt.Sprintf("read %d events; comparing with Debezium's records", r.report.Events))
	return r.compare(ctx)
}

// open copies the slot, and sets up the decoder.
func (r *run) open(ctx context.Context) (stream *replication.Stream, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	db := r.Database
	cfg := replication.Config{Slot: db.Slot, Copy: "walferry_" + r.id, Publication: db.Publication, LocalOnly: db.SkipReplicated}
	_, cfg.Tables = r.Tables()
	if cfg.Conn, err = r.ConnConfig(); err != nil {
		return nil, err
	}
	err = r.WithSQL(ctx, func(conn *pgx.Conn) (err error) {
		stream, err = replication.Open(ctx, cfg, conn)
		return err
	})
	if errors.Is(err, replication.ErrNoSlot) {
		err = hint.Errorf("set slot to Debezium's slot.name", "there is no slot %q", db.Slot)
	}
	if err != nil {
		return nil, err
	}
	dec := r.DecodeConfig()
	dec.OIDs, dec.SystemID, dec.Timeline = stream.Publication.OIDs, stream.Server.SystemID, stream.Timelines.Of
	r.decoder = decode.NewDecoder(dec)
	stream.OnLargeMessage(r.decoder.Abridge)
	r.read.Store(uint64(stream.Start))
	return stream, nil
}

func (r *run) publish(ctx context.Context) (err error) {
	defer time.AfterFunc(r.Duration+2*kafkaTimeout, func() {
		r.fail(hint.Errorf("run `walferry doctor`", "the brokers have not acknowledged the events in time"))
	}).Stop()
	cfg := r.SinkConfig()
	cfg.Route.TopicPrefix, cfg.Route.Headers = r.Prefix, []route.Header{{Key: event.HeaderReplay, Value: []byte(r.id)}}
	cfg.PartitionsFrom = func(topic string) string { return strings.TrimPrefix(topic, r.Prefix) }
	cfg.Create.Created = func(t kafka.NewTopic) { r.Say("created topic " + t.String()) }
	r.router = route.New(cfg.Route)
	if r.out, err = r.OpenSink(ctx, cfg); err != nil {
		return err
	}
	defer r.out.Close()
	stream, err := r.open(ctx)
	if err != nil {
		return err
	}
	err = r.pump(ctx, stream)
	if stream.Close(ctx); err != nil {
		return err
	}
	return r.out.Flush(ctx)
}

// pump publishes events until there are enough, or the time is over.
func (r *run) pump(ctx context.Context, stream *replication.Stream) error {
	if err := stream.StartAt(ctx, stream.Start); err != nil {
		return err
	}
	r.Say(fmt.Sprintf("publishing to %s* from a copy of slot %s, for %s or %d events", r.Prefix, r.Database.Slot, r.Duration, r.Events))
	var wg sync.WaitGroup
	defer wg.Wait()
	reading, cancel := context.WithTimeout(ctx, r.Duration)
	defer cancel()
	defer context.AfterFunc(reading, stream.Interrupt)()
	wg.Go(func() { // nobody continues from the copy, so all that was read can be confirmed
		feedback := replication.Feedback{Stream: stream, Confirmable: func() event.LSN { return event.LSN(r.read.Load()) }, Tick: func(event.LSN) {}}
		if err := feedback.Run(reading); err != nil && reading.Err() == nil {
			r.fail(err)
		}
	})
	for r.report.Events < r.Events {
		m, err := stream.Receive()
		switch {
		case reading.Err() != nil:
			return ctx.Err()
		case err != nil:
			return err
		case m.Keepalive():
			r.read.Store(max(r.read.Load(), uint64(m.WALEnd)))
			continue
		}
		for more := true; more; more = r.decoder.More() {
			if err := r.handle(ctx, m.Data); err != nil {
				return err
			}
		}
	}
	return nil
}

// handle publishes the next event of a pgoutput message, if it has one.
func (r *run) handle(ctx context.Context, data []byte) error {
	c, err := r.decoder.Decode(data)
	if e, ok := errors.AsType[*decode.ContractError](err); ok {
		r.report.Events++
		r.report.add(unpublishable, e.Error())
		return nil
	}
	if err != nil {
		return err
	}
	switch c.Kind {
	case decode.Commit:
		r.read.Store(max(r.read.Load(), uint64(c.EndLSN)))
	case decode.NonTransactional:
		r.report.Events++
		r.report.add(unpublishable, "a logical message that is not transactional")
	case decode.Row, decode.Message:
		r.report.Events++
		err = r.send(ctx, &c.Event)
	}
	if e, ok := errors.AsType[*route.PoisonError](err); ok {
		r.report.add(unpublishable, e.Error())
		return nil
	}
	return err
}

func (r *run) send(ctx context.Context, ev *decode.Event) error {
	if err := r.router.Fill(ctx, &r.message, ev); err != nil {
		return err
	}
	for _, t := range []time.Time{ev.Committed, r.message.Time} {
		if t.Before(r.oldest) {
			r.oldest = t
		}
	}
	err := r.out.Publish(ctx, ev, time.Now(), func(err error) {
		if err != nil {
			r.fail(err)
		}
	})
	if err == nil {
		r.topics[r.message.Topic] = true
		r.published++
	}
	return err
}
