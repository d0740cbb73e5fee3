// Package shadow publishes events beside a running Debezium, to other topics, and compares the records of both. It reads a temporary copy
// of Debezium's slot, which Postgres drops when the connection ends. It writes no checkpoint and no dead letter.
package shadow

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// Options say how much to compare.
type Options struct {
	DB       database.DB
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
	id     string // marks the records of this run
	report Report
	topics map[string]bool // walferry's
	oldest time.Time       // the earliest time of a record
	out    *publish.Command
	fail   context.CancelCauseFunc
}

// Run publishes and compares. Differences are no error, but it is one if there was nothing to compare.
func Run(ctx context.Context, o Options) (*Report, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	r := &run{Options: o, id: "shadow_" + strings.ToLower(rand.Text()[:10]), topics: map[string]bool{}, oldest: time.Now(), fail: fail}
	r.report.Differences = map[string]*Difference{}
	if err := r.run(ctx); err != nil {
		return nil, bridge.Explain(o.DB.Database.Name, cmp.Or(context.Cause(ctx), err))
	}
	return &r.report, nil
}

func (r *run) run(ctx context.Context) (err error) {
	if r.Prefix == "" || route.IllegalTopic(r.Prefix+"x") != "" {
		return hint.Errorf("choose another --topic-prefix", "%q cannot be the prefix of topics", r.Prefix)
	}
	if err := r.DB.PG.With(ctx, func(conn *pgx.Conn) error { return r.publish(ctx, conn) }); err != nil {
		return err
	}
	if r.report.Events == 0 {
		return hint.Errorf("write events while the command runs, raise --duration, or check the outbox tables of the configuration",
			"there was no event to compare in %s", r.Duration)
	}
	r.Say(plural.Sprintf("read %d event{|s}; comparing with Debezium's records", r.report.Events))
	return r.compare(ctx)
}

// publish copies the slot, and publishes its events until there are enough, or the time is over.
func (r *run) publish(ctx context.Context, conn *pgx.Conn) error {
	o := r.DB
	opening, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	slot, err := wal.New(o, o.Database.Slot).Copy(opening, conn, "walferry_"+r.id, o.Decoding(false))
	if errors.Is(err, replication.ErrNoSlot) {
		err = hint.Errorf("set slot to Debezium's slot.name", "there is no slot %q", o.Database.Slot)
	}
	if err != nil {
		return err
	}
	defer slot.Stream.Close(ctx)
	slot.Seek(slot.Stream.Start, r.fail)
	cfg := o.Publishing()
	cfg.Route.TopicPrefix, cfg.Route.Headers = r.Prefix, []route.Header{{Key: event.HeaderReplay, Value: []byte(r.id)}}
	cfg.Like = func(topic string) string { return strings.TrimPrefix(topic, r.Prefix) }
	cfg.Created = func(topic string) { r.Say("created topic " + topic) }
	for i := range cfg.Route.Sources {
		cfg.Route.Sources[i].Steps = append(cfg.Route.Sources[i].Steps, r.note)
	}
	r.out, err = publish.Start(ctx, publish.Options{
		DB: o, Rules: publish.Rules{LeftOut: r.leftOut, Spans: publish.Spans{None: true}},
		Open: publish.To(o.Broker, cfg), Fail: r.fail, Timeout: kafkaTimeout,
	})
	if err != nil {
		return err
	}
	defer r.out.Close()
	end, err := slot.Start(ctx, r.fail)
	if err != nil {
		return err
	}
	defer end()
	r.Say(plural.Sprintf("publishing to %s* from a copy of slot %s, for %s or %d event{|s}", r.Prefix, r.DB.Database.Slot, r.Duration, r.Events))
	reading, cancel := context.WithTimeout(ctx, r.Duration)
	defer cancel()
	defer context.AfterFunc(reading, slot.Stream.Interrupt)()
	if err := slot.Run(ctx, reading, r); err != nil {
		return err
	}
	for _, line := range r.out.Counts.Lines() {
		r.Say(line)
	}
	return r.out.Finish(ctx)
}

// note is the last step of each message. It remembers where, and from when on, the comparison must read.
func (r *run) note(_ context.Context, m *route.Message, ev *decode.Event) error {
	r.topics[r.Prefix+m.Topic] = true
	r.oldest = slices.MinFunc([]time.Time{r.oldest, ev.Committed, m.Time}, time.Time.Compare)
	return nil
}

// leftOut implements publish.Rules.LeftOut.
func (r *run) leftOut(_ context.Context, _ *decode.Event, cause error) error {
	if _, broken := errors.AsType[*decode.ContractError](cause); !broken && publish.KindOf(&r.DB, cause) == "" {
		return cause
	}
	r.report.add(unpublishable, cause.Error())
	return nil
}

// Reached implements wal.Handler.
func (r *run) Reached(replication.Transaction) error { return r.enough() }

// Event implements wal.Handler.
func (r *run) Event(ctx context.Context, m *replication.Message, ev *decode.Event, broken error) error {
	s, err := r.out.Event(ctx, ev, m.At, broken)
	if s != delivery.Ignored {
		r.report.Events++
	}
	return cmp.Or(err, r.enough())
}

// Committed implements wal.Handler.
func (*run) Committed(event.LSN) error { return nil }

// Ignored implements wal.Handler.
func (r *run) Ignored() {
	r.report.Events++
	r.report.add(unpublishable, "a logical message that is not transactional")
}

func (r *run) enough() error {
	if r.report.Events >= r.Events {
		return wal.ErrEnd
	}
	return nil
}

func (r *run) compare(ctx context.Context) error {
	c := &comparison{byID: map[digest][]*pair{}, spans: map[broker.Partition]offsets{}}
	err := r.each(ctx, "", func(k *broker.Stored) {
		if run, _ := k.Header(event.HeaderReplay); string(run) == r.id {
			id, _ := identity(strings.TrimPrefix(k.Topic, r.Prefix), k)
			p := &pair{ours: summarize(k)}
			c.pairs, c.byID[id] = append(c.pairs, p), append(c.byID[id], p)
		}
	})
	if published := int(r.out.Counts[delivery.Delivered]); err == nil && len(c.pairs) < published {
		err = hint.Errorf("turn off compaction for the topics "+r.Prefix+"*, and raise their retention",
			"only %d of %d published records are still there", len(c.pairs), published)
	}
	for end, pause := time.Now().Add(r.Wait), time.Second; err == nil; pause *= 2 { // each turn reads the topics again
		last := !time.Now().Before(end)
		err = r.each(ctx, r.Prefix, c.match)
		if last || !slices.ContainsFunc(c.pairs, func(p *pair) bool { return p.theirs == nil }) {
			break
		}
		select {
		case <-time.After(min(pause, time.Until(end))):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err != nil {
		return err
	}
	for _, p := range c.pairs {
		r.report.count(p)
	}
	return r.each(ctx, r.Prefix, func(k *broker.Stored) {
		if span := c.spans[k.Place()]; span.From < k.Offset && k.Offset < span.To {
			if id, ok := identity(k.Topic, k); ok && c.byID[id] == nil {
				r.report.add("only Debezium's topic has the event", placeOf(k))
			}
		}
	})
}

// each visits the recent records of the topics that walferry has published to, with a prefix removed from their names.
func (r *run) each(ctx context.Context, remove string, visit func(*broker.Stored)) error {
	reader, err := r.DB.NewReader(ctx, broker.Patience{Timeout: kafkaTimeout})
	if err != nil {
		return err
	}
	defer reader.Close()
	var topics []string
	for _, topic := range slices.Sorted(maps.Keys(r.topics)) {
		topic = strings.TrimPrefix(topic, remove)
		if t, err := reader.Describe(ctx, topic); err != nil {
			return err
		} else if t.Partitions > 0 {
			topics = append(topics, topic)
		}
	}
	if len(topics) == 0 {
		return nil
	}
	return reader.Read(ctx, broker.Range{Topics: topics, Since: time.UnixMilli(max(0, r.oldest.Add(-clockSkew).UnixMilli()))}, func(k *broker.Stored) error {
		visit(k)
		return nil
	})
}
