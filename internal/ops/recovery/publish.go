package recovery

import (
	"cmp"
	"context"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/ops/survey"
	"github.com/walferry/walferry/internal/proof/table"
)

// publish sends the missing outbox rows that are not left to the slot to Kafka in order, and waits until all in-sync replicas have them. It uses no Kafka transaction, even with
// exactly-once delivery, so consumers see the records immediately. If the process is killed, the next run finds them in the topics.
func (r *recovery) publish(ctx context.Context, missing, left *spill.Table) (err error) {
	r.report.Topics = map[string]int64{}
	if r.report.Missing == 0 {
		return nil
	}
	o := r.DB
	lastValues, late := &delivery.LastValues{DB: o, Book: r.book, Say: r.Say}, r.unpublished || r.rewritten || r.From != ""
	defer lastValues.Close()
	if r.leftOutRows != nil {
		lastValues.Book = r.book.With(r.leftOutRows)
	}
	if !late {
		lastValues.Tail = &r.bound.from
	}
	if !late && r.reader != nil { // what was before a dead letter is in its topic, so a missing row follows it, whatever its transaction ID is
		r.book.Keys.Passed()
	}
	timeout := cmp.Or(r.AckTimeout, publish.Timeout)
	sender := survey.Sender{DB: o, Server: r.primary, Book: r.book, LastValues: lastValues, Sink: r.sinkConfig, Late: late, Timeout: timeout}
	out, err := sender.Send(ctx, func(ctx context.Context, out *publish.Command) error {
		return r.snapshot.ReadAll(ctx, r.queries(), func(row *table.Row, broken *table.RowError) error {
			if found, err := missing.First(placeOf(row)); found == nil {
				return err
			}
			if found, err := left.First(placeOf(row)); found != nil || err != nil {
				return err
			}
			if err := r.countPublished(row); err != nil {
				return err
			}
			_, err := out.Row(ctx, row, broken)
			return err
		})
	})
	if err != nil {
		return err
	}
	for _, line := range out.Counts.Lines() {
		r.note(line)
	}
	if r.report.Sent > 0 && (late || out.Unordered) && r.value != nil {
		r.note("the bridge may have passed some of these rows: " + publish.Late)
	}
	return nil
}

// sinkConfig implements survey.Sender.Sink.
func (r *recovery) sinkConfig(fail func(error)) broker.Config {
	cfg := r.PublishingRows()
	cfg.Created = func(topic string) { r.note("created topic " + topic) }
	cfg.Acked = func(s Sent) {
		if err := r.sent(s); err != nil {
			fail(err)
		}
	}
	return delivery.Noting(r.DB, cfg)
}

// sent counts an acknowledged row in the recovery report, and calls the Progress and Sent callbacks.
func (r *recovery) sent(s Sent) error {
	if r.report.Sent == 0 {
		r.report.First = s
	}
	r.report.Last = s
	r.report.Sent++
	r.report.Topics[tally.Name(r.report.Topics, s.Topic)]++
	r.progress(stageSending, r.report.Sent, r.report.Missing)
	if r.Sent == nil {
		return nil
	}
	return r.Sent(s)
}
