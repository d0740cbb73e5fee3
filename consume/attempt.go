package consume

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// verdict is the decision that a failed record moves to a retry topic or to the dead-letter topic.
type verdict struct {
	topic    string
	reason   error
	attempts int
}

// retryTopic returns the name of a retry topic. Tiers count from 1.
func (cfg *Config) retryTopic(tier int) string { return fmt.Sprint(cfg.Group, ".retry.", tier) }

// tiers returns the topics that belong to the group, each with its tier. Replayed dead letters have tier 0, like new records.
func (cfg *Config) tiers() map[string]int {
	tiers := map[string]int{}
	for i := range cfg.RetryDelays {
		tiers[cfg.retryTopic(i+1)] = i + 1
	}
	if cfg.DeadLetters != "" {
		tiers[cfg.Group+".replay"] = 0
	}
	return tiers
}

// destination returns the topic that a record of a tier moves to after a failed attempt. "": the record is retried in place.
func (cfg *Config) destination(tier, attempts int, err error) string {
	var permanent permanentError
	switch {
	case errors.As(err, &permanent) && cfg.DeadLetters != "":
		return cfg.DeadLetters
	case tier == 0 && (cfg.Attempts == 0 || attempts < cfg.Attempts):
		return ""
	case tier < len(cfg.RetryDelays):
		return cfg.retryTopic(tier + 1)
	}
	return cfg.DeadLetters
}

// turn handles the items of a worker, until one is not finished.
func (c *Consumer) turn(w *worker) {
	if w.batch {
		c.call(w, w.items, setback{})
		return
	}
	p := w.partition
	for i, it := range w.items {
		if w.after != nil || p.stopping.Load() {
			return
		}
		var before setback
		if i == 0 && w.before != nil {
			before = *w.before
		}
		if err := c.admit(p, it.record); err != nil {
			w.after = &setback{err: err, failures: before.failures + 1, verdict: before.verdict}
		} else if before.verdict != nil { // only the write of the dead letter is repeated
			c.move(w, it, before.failures, before.verdict)
		} else {
			c.call(w, w.items[i:i+1], before)
		}
	}
}

// admit returns why the handler must not get a record of the group's own topics now.
func (c *Consumer) admit(p *partition, r *kgo.Record) error {
	if !p.own {
		return nil
	}
	if topic := header(r, HeaderTopic); topic != "" && !c.reads(topic) {
		err := fmt.Errorf("consume: the record comes from topic %q, which is not in Config.Topics: use a group for each consumer, "+
			"and keep this group for the one that reads that topic", topic)
		c.log.state(p.ctx, slog.LevelError, "consume: a record of another consumer keeps its place", about(r, 0, err)...)
		return err
	}
	if p.tier > 0 {
		// Kafka rounds timestamps down to milliseconds.
		if early := time.Until(r.Timestamp.Add(c.cfg.RetryDelays[p.tier-1] + time.Millisecond)); early > 0 {
			return RetryAfter(early, errNotDue)
		}
	}
	return nil
}

// reads reports whether the handler is meant for a topic. The client knows those that the user's options have added.
func (c *Consumer) reads(topic string) bool {
	return slices.Contains(c.cfg.Topics, topic) || c.client != nil && slices.Contains(c.client.GetConsumeTopics(), topic)
}

// failed decides what follows an error of the handler.
func (c *Consumer) failed(w *worker, items []*item, before setback, err error) {
	p, attempts := w.partition, before.failures+1
	r := p.view(items[0].record)
	if p.tier > 0 {
		attempts = int(number(r, HeaderAttempts)) + 1
	}
	if unavailable(err) {
		w.after = &setback{err: err, failures: before.failures, stalls: before.stalls + 1}
		if p.ctx.Err() == nil && c.log.state(p.ctx, slog.LevelWarn, logUnavailable, about(r, attempts-1, err)...) {
			c.warned.Store(true)
		}
		c.report(r, Postponed, err)
		return
	}
	w.reached = true
	switch topic := c.cfg.destination(p.tier, attempts, err); {
	case len(items) > 1: // only a record that fails alone is to blame
		for _, it := range items {
			it.most = max(len(items)/8, 1)
		}
		c.log.event(p.ctx, slog.LevelWarn, "consume: a batch failed, its records are tried in smaller ones",
			"topic", r.Topic, "partition", r.Partition, "records", len(items), "error", err)
	case topic == "", p.ctx.Err() != nil: // a handler that fails because its partition moves has not used up an attempt
		w.after = &setback{err: err, failures: before.failures + 1}
		c.log.event(p.ctx, slog.LevelWarn, "consume: a handler failed, the key waits for another attempt", about(r, attempts, err)...)
		c.report(r, Failed, err)
	default:
		c.move(w, items[0], before.failures, &verdict{topic, err, attempts})
	}
}

// move finishes an item by writing its record to the verdict's topic.
func (c *Consumer) move(w *worker, it *item, failures int, v *verdict) {
	ctx, r, dead := w.partition.ctx, w.partition.view(it.record), v.topic == c.cfg.DeadLetters
	switch err := c.forward(ctx, r, v); {
	case err != nil && dead:
		err = fmt.Errorf("write to the dead letters in %s: %w; the handler had failed: %s", v.topic, err, v.reason.Error())
		w.after = &setback{err: err, failures: failures + 1, verdict: v}
		c.log.event(ctx, slog.LevelError, "consume: a record keeps its place, because it cannot become a dead letter", about(r, v.attempts, err)...)
		c.report(r, Failed, err)
	case err != nil:
		err = fmt.Errorf("write to retry topic %s: %w; the handler had failed: %w", v.topic, err, v.reason)
		w.after = &setback{err: err, failures: failures + 1}
		it.record = clone(it.record) // the client may still send the bytes that it has
		c.log.event(ctx, slog.LevelError, "consume: a record is retried in place, because it cannot move to its retry topic", about(r, v.attempts, err)...)
		c.report(r, Failed, err)
	case dead:
		it.done.Store(true)
		c.log.event(ctx, slog.LevelError, "consume: a record became a dead letter", about(r, v.attempts, v.reason)...)
		c.report(r, DeadLetter, v.reason)
	default:
		it.done.Store(true)
		c.log.event(ctx, slog.LevelWarn, "consume: a record moved to a retry topic", append(about(r, v.attempts, v.reason), "retry_topic", v.topic)...)
		c.report(r, Forwarded, v.reason)
	}
}

// about returns the attributes of a log line about a record.
func about(r *kgo.Record, attempts int, err error) []any {
	return []any{"topic", r.Topic, "partition", r.Partition, "offset", r.Offset, "attempts", attempts, "error", err}
}
