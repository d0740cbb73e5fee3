package consume

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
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

// attempt calls the handler, and forwards the record if the handler has failed often enough. If a dead letter cannot be written, attempt
// returns the verdict. The next attempt gets it, and repeats only the write.
func (c *Consumer) attempt(ctx context.Context, r *kgo.Record, failures int, v *verdict) (*verdict, error) {
	tier, forwarded := c.tiers[r.Topic]
	if tier > 0 {
		// Kafka rounds timestamps down to milliseconds.
		if early := time.Until(r.Timestamp.Add(c.cfg.RetryDelays[tier-1] + time.Millisecond)); early > 0 {
			return v, RetryAfter(early, errNotDue)
		}
		failures = int(number(r, HeaderAttempts))
	}
	if forwarded {
		r = original(r)
	}
	if v == nil {
		err := c.call(ctx, r)
		if err == nil {
			return nil, nil
		}
		v = &verdict{c.cfg.destination(tier, failures+1, err), err, failures + 1}
		// A handler that fails because its partition moves has not used up an attempt.
		if ctx.Err() != nil || v.topic == "" {
			c.logOf(r, v).Warn("consume: a handler failed, the key waits for another attempt", "error", err)
			return nil, err
		}
	}
	dead := v.topic == c.cfg.DeadLetters
	switch err := c.forward(ctx, r, v); {
	case err != nil && dead:
		err = fmt.Errorf("write to the dead letters in %s: %w", v.topic, err)
		c.logOf(r, v).Error("consume: a record keeps its place, because it cannot become a dead letter", "error", err)
		return v, err
	case err != nil:
		err = fmt.Errorf("write to retry topic %s: %w; the handler had failed: %w", v.topic, err, v.reason)
		c.logOf(r, v).Error("consume: a record is retried in place, because it cannot move to its retry topic", "error", err)
		return nil, err
	case dead:
		c.logOf(r, v).Error("consume: a record became a dead letter", "error", v.reason)
	default:
		c.logOf(r, v).Warn("consume: a record moved to a retry topic", "retry_topic", v.topic, "error", v.reason)
	}
	return nil, nil
}

func (c *Consumer) logOf(r *kgo.Record, v *verdict) *slog.Logger {
	return c.cfg.Log.With("topic", r.Topic, "partition", r.Partition, "offset", r.Offset, "attempts", v.attempts)
}

func (c *Consumer) call(ctx context.Context, r *kgo.Record) (err error) {
	if c.cfg.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, c.cfg.Timeout, ErrTimeout)
		defer cancel()
	}
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	return c.handle(ctx, r)
}

// backoff returns the pause after so many failures.
func (cfg *Config) backoff(failures int, err error) time.Duration {
	var delayed delayedError
	if errors.As(err, &delayed) {
		return delayed.after
	}
	pause := cfg.MinBackoff
	for range failures - 1 {
		if pause >= cfg.MaxBackoff/2 {
			return cfg.MaxBackoff
		}
		pause *= 2
	}
	return pause
}
