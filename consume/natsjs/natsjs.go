// Package natsjs runs the handlers of [subscribe] on NATS JetStream.
//
// Each of Config.Topics is a subject, with or without wildcards, of one stream with limits retention. It counts as one partition: one
// instance of the group handles it, and the others stand by. Offsets are the sequence numbers of the stream.
//
// Topics name the subjects that the stream stores, after the account's mappings and the stream's subject_transform. Run returns an error
// for a topic that the transform changes to other subjects. If no stream takes a topic or transforms to it, the consumer reads a mirror, or
// a stream with sources. It finds such a copy by its filters, or if it has none, as soon as it has a message of the topic.
//
// The stream is read as a log, without acknowledgements, so no redelivery can change the order of a key. The position of each group and
// topic is in the key-value bucket [Bucket]. Its entry is also the lease of the instance that has the topic.
//
// Create a consumer with [New], and call its Run method. This module uses internal packages of the module consume, so upgrade both
// together.
//
// A new group begins with the oldest messages. So does a topic that you add or spell differently.
//
// Run returns an error if unread messages were deleted, if the stream was recreated, or if another stream has taken over the subject. The
// error says how to continue. Deletions from the middle of a stream, such as those by max_msgs_per_subject, are not detected.
//
// # Permissions
//
// The group billing needs the following permissions. If one is missing, requests time out, and the NATS client reports a permissions
// violation.
//
//	permissions: {
//	  publish: [
//	    "billing.dead-letters", "$KV.walferry_consumers.billing.>"
//	    "$JS.API.STREAM.NAMES", "$JS.API.STREAM.INFO.*", "$JS.API.STREAM.MSG.GET.*", "$JS.API.DIRECT.GET.>"
//	    "$JS.API.CONSUMER.CREATE.>", "$JS.API.CONSUMER.INFO.>", "$JS.API.CONSUMER.MSG.NEXT.>"
//	    "$JS.API.INFO", "$JS.API.STREAM.CREATE.KV_walferry_consumers"
//	  ]
//	  subscribe: ["_INBOX.>"]
//	}
//
// The last line of publish is for creating the bucket. These permissions allow reading every stream of the account.
//
// # Replaying dead letters
//
// `walferry dlq replay` writes to the stream walferry_group_GROUP, and needs permission to publish to "__walferry.groups.GROUP.>". If that
// stream is missing, the command creates it with the age and size limits of the dead-letter stream. If a value was too large for its dead
// letter, the command reads the value from the original stream.
package natsjs

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

// New returns a consumer. The connection of js should have nats.MaxReconnects(-1), because Run ends when it is closed. Config.DeadLetters
// is a subject, and needs a stream with limits retention. With it, the consumer also reads what `walferry dlq replay` sends back.
//
// After a crash, another instance takes over after ten times Config.CommitInterval, but at least 2 and at most 10 seconds.
func New(cfg subscribe.Config, handle subscribe.Handler, js jetstream.JetStream) (subscribe.Consumer, error) {
	return newConsumer(&consumer{cfg: engine.Config{Config: cfg}, handlers: engine.Handlers{One: handle}, js: js})
}

// NewBatch is [New] for a handler of batches.
func NewBatch(cfg subscribe.Config, handle subscribe.BatchHandler, js jetstream.JetStream) (subscribe.Consumer, error) {
	return newConsumer(&consumer{cfg: engine.Config{Config: cfg, Batches: true}, handlers: engine.Handlers{Batch: handle}, js: js})
}

type consumer struct {
	cfg      engine.Config
	handlers engine.Handlers
	js       jetstream.JetStream
	id       string // of this instance
	engine   *engine.Engine[*record]
	topics   []*topic      // ordered by subject
	look     chan struct{} // readiness may have changed
}

func newConsumer(c *consumer) (subscribe.Consumer, error) {
	if err := c.cfg.Complete(c.handlers.One != nil || c.handlers.Batch != nil); err != nil {
		return nil, err
	}
	if c.js == nil {
		return nil, errors.New("consume: a JetStream client is required")
	}
	dead := c.cfg.DeadLetters
	if dead != "" && (!legalSubject(dead) || strings.ContainsAny(dead, "*>")) {
		return nil, fmt.Errorf("consume: Config.DeadLetters must be a subject without wildcards, not %q", dead)
	}
	for _, subject := range slices.Sorted(slices.Values(c.cfg.Topics)) {
		switch {
		case !legalSubject(subject):
			return nil, fmt.Errorf("consume: %q in Config.Topics is not a subject", subject)
		case dead != "" && overlap(subject, dead):
			return nil, engine.ErrLoop
		case slices.ContainsFunc(c.topics, func(t *topic) bool { return overlap(t.subject, subject) }):
			return nil, fmt.Errorf("consume: %q overlaps another of Config.Topics, so records would be handled twice", subject)
		}
		c.topics = append(c.topics, &topic{consumer: c, subject: subject, key: keyOf(c.cfg.Group, subject), trouble: errConnecting})
	}
	if dead != "" {
		subject := replaySubject(c.cfg.Group)
		c.topics = append(c.topics, &topic{consumer: c, subject: subject, key: keyOf(c.cfg.Group, subject), replays: true, trouble: errConnecting})
		slices.SortFunc(c.topics, func(a, b *topic) int { return cmp.Compare(a.subject, b.subject) })
	}
	c.handlers.Broker = "nats"
	c.id, c.engine, c.look = rand.Text(), engine.New[*record](c.cfg), make(chan struct{}, 1)
	return c, nil
}

// fatalError ends Run. After any other error the consumer tries again.
type fatalError struct{ error }

func isFatal(err error) bool {
	_, ok := errors.AsType[fatalError](err)
	return ok
}

func (c *consumer) Run(ctx context.Context) error {
	defer c.engine.Log.Flush(context.WithoutCancel(ctx), 0)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var running sync.WaitGroup
	running.Go(func() { c.engine.Watch(ctx, "NATS", c.look, c.check) })
	running.Go(func() { c.awaitDeadLetters(ctx) })
	failures := make([]error, len(c.topics))
	for i, t := range c.topics {
		running.Go(func() {
			defer cancel()
			if err := t.run(ctx); err != nil {
				failures[i] = fmt.Errorf("consume: topic %s: %w", t.subject, err)
			}
		})
	}
	running.Wait()
	return errors.Join(failures...)
}

// awaitDeadLetters warns until the dead letters have a stream, so that a mistake shows before the first record fails.
func (c *consumer) awaitDeadLetters(ctx context.Context) {
	for ; c.cfg.DeadLetters != "" && ctx.Err() == nil; engine.Wait(ctx, engine.WatchInterval) {
		asking, cancel := context.WithTimeout(ctx, requestTimeout)
		_, err := findStream(asking, c.js, c.cfg.DeadLetters, streamThatTakes)
		cancel()
		if err == nil {
			return
		}
		if isFatal(err) || errors.Is(err, errNoStream) {
			c.engine.Log.State(ctx, slog.LevelWarn, "consume: records that fail will keep their place, until the subject of their dead letters is usable",
				"subject", c.cfg.DeadLetters, "error", err)
		}
	}
}

// check returns why no records can arrive.
func (c *consumer) check(context.Context) (err error) {
	if !c.js.Conn().IsConnected() {
		return errors.New("there is no connection to NATS")
	}
	for _, t := range c.topics {
		err = cmp.Or(err, t.ready())
	}
	return err
}

func (c *consumer) Ready() error { return c.engine.Ready() }

func (c *consumer) Status() (all []subscribe.Status) {
	for _, t := range c.topics {
		if a := t.assigned.Load(); a != nil {
			all = append(all, a.status())
		}
	}
	return all
}
