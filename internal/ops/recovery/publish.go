package recovery

import (
	"cmp"
	"context"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/compaction"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/lib/tally"
	"github.com/walferry/walferry/internal/ops/survey"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// acknowledged counts the rows that the broker has acknowledged, for the Report.
type acknowledged struct {
	rows        int64
	byTopic     map[string]int64
	first, last Sent
}

func (a *acknowledged) add(s Sent) {
	if a.rows == 0 {
		a.first = s
	}
	a.last = s
	a.rows++
	a.byTopic[tally.Name(a.byTopic, s.Topic)]++
}

// publish sends the missing rows that are not left to the slot, in order, and waits for their acknowledgements. total
// is their number. It returns what was acknowledged, also after an error.
//
// It uses no Kafka transaction, even with exactly-once delivery, so consumers see the records immediately. If the
// process is killed, the next run finds them in the topics.
func (r *recovery) publish(ctx context.Context, server replication.Server, c *candidates, found searchResult,
	leftToSlot *spill.Table, total int64,
) (*acknowledged, error) {
	acked := &acknowledged{byTopic: map[string]int64{}}
	if total == 0 {
		return acked, nil
	}
	// Usually the missing rows follow all that the bridge has published. In these cases they may be older.
	late := c.plan.publicationChanged || found.rewritten || r.From != ""
	lastValues := &compaction.LastValues{DB: r.DB, Evidence: c.evidence, Say: r.Say}
	defer lastValues.Close()
	if c.leftOut != nil {
		lastValues.Evidence = c.evidence.With(c.leftOut)
	}
	if !late {
		lastValues.Tail = &c.plan.bound.from
	}
	if !late && found.readBack {
		// The events before a dead letter were found in their topics. So a missing row follows the dead letter,
		// whatever its transaction ID is.
		c.evidence.Keys.Passed()
	}
	sender := survey.Sender{
		DB:         r.DB,
		Server:     server,
		SlotStart:  c.plan.slotStart,
		Evidence:   c.evidence,
		LastValues: lastValues,
		Sink:       func(fail func(error)) broker.Config { return r.sinkConfig(acked, total, fail) },
		Late:       late,
		Timeout:    cmp.Or(r.AckTimeout, publish.Timeout),
	}
	sent, err := sender.Send(ctx, func(ctx context.Context, out *publish.Command) error {
		return c.snapshot.ReadAll(ctx, found.toRead.Narrow(c.queries), func(row *table.Row, broken *table.RowError) error {
			if missing, err := found.places.First(placeOf(row)); missing == nil {
				return err
			}
			if left, err := leftToSlot.First(placeOf(row)); left != nil || err != nil {
				return err
			}
			if err := c.countPublished(row); err != nil {
				return err
			}
			_, err := out.Row(ctx, row, broken)
			return err
		})
	})
	if err != nil {
		return acked, err
	}
	for _, line := range sent.Counts.Lines() {
		r.note(line)
	}
	mayBeOutOfOrder := late || sent.Unordered
	hadCheckpoint := c.plan.stored != nil
	if acked.rows > 0 && mayBeOutOfOrder && hadCheckpoint {
		r.note("the bridge may have passed some of these rows: " + publish.Late)
	}
	return acked, nil
}

// sinkConfig configures a sink that adds each acknowledged row to acked, and calls Options.Progress and Options.Sent.
func (r *recovery) sinkConfig(acked *acknowledged, total int64, fail func(error)) broker.Config {
	cfg := r.PublishingRows()
	cfg.Created = func(topic string) { r.note("created topic " + topic) }
	cfg.Acked = func(s Sent) {
		acked.add(s)
		r.progress(stageSending, acked.rows, total)
		if r.Sent == nil {
			return
		}
		if err := r.Sent(s); err != nil {
			fail(err)
		}
	}
	return delivery.Noting(r.DB, cfg)
}

// countPublished notes for the totals a row that is about to be published, unless the bridge has already counted it as
// delivered or as a dead letter.
func (c *candidates) countPublished(row *table.Row) error {
	if c.findings == nil {
		return nil
	}
	known, err := c.evidence.Row(row)
	if known.Owed() {
		c.findings.Publish(row)
	}
	return err
}
