package engine

import (
	"cmp"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/walferry/walferry/consume/subscribe"
)

// Config is the user's configuration, and what the constructor adds.
type Config struct {
	subscribe.Config
	Batches     bool     // the handler takes batches
	RetryTopics []string // where a record goes after its attempts, in this order
}

// Complete checks the configuration, and sets the defaults.
func (cfg *Config) Complete(hasHandler bool) error {
	switch {
	case cfg.BatchSize != 0 && !cfg.Batches:
		return errors.New("consume: Config.BatchSize needs NewBatch")
	case cfg.Group == "" || len(cfg.Topics) == 0 || !hasHandler:
		return errors.New("consume: Config.Group, Config.Topics and a handler are required")
	case cfg.Attempts > 0 && cfg.DeadLetters == "" && len(cfg.RetryTopics) == 0:
		return errors.New("consume: Config.Attempts needs Config.DeadLetters, or Kafka's Config.RetryDelays, where records go after the last attempt")
	case min(cfg.Concurrency, cfg.MaxRecords, cfg.MaxBytes, cfg.Attempts, cfg.BatchSize) < 0:
		return errors.New("consume: a number in Config is negative")
	case min(cfg.MinBackoff, cfg.MaxBackoff, cfg.Timeout, cfg.DrainTimeout, cfg.CommitInterval) < 0:
		return errors.New("consume: a duration in Config is negative")
	case cfg.DeadLetters != "" && slices.Contains(cfg.Topics, cfg.DeadLetters):
		return ErrLoop
	}
	if len(cfg.RetryTopics) > 0 {
		cfg.Attempts = cmp.Or(cfg.Attempts, 1)
	}
	if cfg.Batches {
		cfg.BatchSize = cmp.Or(cfg.BatchSize, 100)
	}
	cfg.BatchSize = cmp.Or(cfg.BatchSize, 1)
	cfg.Concurrency = cmp.Or(cfg.Concurrency, 100)
	cfg.MaxRecords = cmp.Or(cfg.MaxRecords, 20_000)
	cfg.MaxBytes = cmp.Or(cfg.MaxBytes, 16<<20)
	cfg.MinBackoff = cmp.Or(cfg.MinBackoff, 100*time.Millisecond)
	cfg.MaxBackoff = max(cmp.Or(cfg.MaxBackoff, time.Minute), cfg.MinBackoff)
	cfg.DrainTimeout = cmp.Or(cfg.DrainTimeout, 30*time.Second)
	cfg.CommitInterval = cmp.Or(cfg.CommitInterval, time.Second)
	cfg.Log = cmp.Or(cfg.Log, slog.Default())
	return nil
}

// ErrLoop refuses a configuration.
var ErrLoop = errors.New("consume: Config.DeadLetters is a topic that the consumer reads, so dead letters would come back forever")

// destination returns the topic that a record of a tier moves to after a failed attempt. "": the record is retried in place.
func (cfg *Config) destination(tier, attempts int, err error) string {
	switch {
	case subscribe.IsPermanent(err) && cfg.DeadLetters != "":
		return cfg.DeadLetters
	case tier == 0 && (cfg.Attempts == 0 || attempts < cfg.Attempts):
		return ""
	case tier < len(cfg.RetryTopics):
		return cfg.RetryTopics[tier]
	}
	return cfg.DeadLetters
}

// delay returns how long a lane waits. Unless the handler has named the time, it has jitter, so that keys and instances do not try again together.
func (cfg *Config) delay(s *setback) time.Duration {
	if named, ok := subscribe.Delay(s.err); ok {
		return named
	}
	d := cfg.backoff(s.failures)
	if s.stalls > 0 {
		d = min(cfg.backoff(s.stalls), max(longestStall, cfg.MinBackoff))
	}
	least := d - d/4
	most := d + min(d/4, cfg.MaxBackoff-d)
	return least + rand.N(most-least+1)
}

// backoff returns the pause after so many failures.
func (cfg *Config) backoff(failures int) time.Duration {
	pause := cfg.MinBackoff
	for range failures - 1 {
		if pause >= cfg.MaxBackoff/2 {
			return cfg.MaxBackoff
		}
		pause *= 2
	}
	return pause
}
