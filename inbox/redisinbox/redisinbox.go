// Package redisinbox makes duplicates rare, but does not prevent them: your work and the memory of it are not one transaction.
//
// An event is handled again if the service dies between its work and [Claim.Complete], if the work outlasts the lease, or if Redis loses
// keys in a restart or failover. If the work is in Postgres, use the package inbox instead.
//
// Call [Inbox.Check] at the start, and [Inbox.Handle] for each event. Under the package consume, errors of Redis and [ErrClaimed] cost no attempt.
// Pass InboxKey of the package consume/event as the ID, because two outbox tables can have the same serial ID.
//
// Redis must not evict keys: set maxmemory-policy to noeviction, or maxmemory to 0.
package redisinbox

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

var (
	// ErrDuplicate says that the event was handled before. Skip it.
	ErrDuplicate = errors.New("redisinbox: the event was handled before")
	// ErrClaimed says that another handler has claimed the event. That handler may still fail, so try again later, and do not skip the event.
	ErrClaimed error = unavailableError{errors.New("redisinbox: another handler has claimed the event")}
	// ErrLost says that a claim has expired, and another handler has taken the event.
	ErrLost = errors.New("redisinbox: the claim has expired, and another handler has taken the event")
)

// Inbox remembers handled events in the keys inbox:CONSUMER:ID. Any number of goroutines may use it.
type Inbox struct {
	Client redis.Cmdable // required
	// Keep is how long a handled event is remembered. Default: 15 days.
	//
	// By default, Kafka deletes a record soon after 14 days: retention.ms plus segment.ms. Raise Keep if an event can
	// come later, from the outbox table or as a dead letter.
	Keep time.Duration
	// Lease is how long a claim lasts unless it is renewed. After a crash, the event waits this long. Default: 30 s.
	Lease time.Duration
}

// done is the value of a handled event's key. While the event is claimed, the value is the claim's token.
const done = "done"

// Both scripts may run twice, because the client repeats a command whose answer was lost.
var (
	// claim sets the key if it does not exist, and returns its value. Arguments: token, milliseconds.
	claim = redis.NewScript(`redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) return redis.call('GET', KEYS[1])`)
	// replace returns 0 unless the key has the token, or the new value already, or does not exist. Arguments: token, new value,
	// milliseconds. An expiry of 0 deletes the key.
	replace = redis.NewScript(`local value = redis.call('GET', KEYS[1])
		if value and value ~= ARGV[1] and value ~= ARGV[2] then return 0 end
		redis.call('SET', KEYS[1], ARGV[2])
		return redis.call('PEXPIRE', KEYS[1], ARGV[3])`)
)

// Check fails if Redis evicts keys when its memory is full, because it would forget events in silence. With maxmemory 0, no policy
// evicts. In a cluster it asks only one node.
func (b Inbox) Check(ctx context.Context) error {
	info, err := b.Client.Info(ctx, "memory").Result() // providers often forbid CONFIG GET
	if err != nil {
		return fmt.Errorf("redisinbox: read the eviction policy: %w", err)
	}
	if fields := strings.Fields(info); !slices.Contains(fields, "maxmemory_policy:noeviction") && !slices.Contains(fields, "maxmemory:0") {
		return errors.New("redisinbox: Redis may evict the IDs of handled events: use an instance with maxmemory-policy noeviction")
	}
	return nil
}

// Handle claims the event, and calls fn while it renews the claim. It completes the claim if fn returns nil, and releases it if not.
// It returns true if fn has succeeded and the event is remembered. A duplicate returns false and no error. After an error, handle the
// event again. If another handler takes the event, the context of fn ends with the cause [ErrLost].
func (b Inbox) Handle(ctx context.Context, consumer, id string, fn func(context.Context) error) (fresh bool, err error) {
	c, err := b.Claim(ctx, consumer, id)
	if errors.Is(err, ErrDuplicate) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	working, stop := context.WithCancelCause(ctx)
	var renewals sync.WaitGroup
	renewals.Go(func() { stop(c.keep(working)) })
	defer func() { // also after a panic or runtime.Goexit
		stop(nil)
		renewals.Wait() // a late renewal would undo a release
		// Even if ctx has ended meanwhile, Redis must learn the result.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.inbox.Lease)
		defer cancel()
		if fresh {
			err = c.Complete(ctx)
		} else {
			err = errors.Join(err, c.Release(ctx))
		}
		fresh = err == nil
	}()
	err = fn(working)
	return err == nil, err
}

// unavailableError is not the event's fault, so the package consume counts no attempt.
type unavailableError struct{ error }

func (e unavailableError) Unwrap() error   { return e.error }
func (unavailableError) Unavailable() bool { return true }

// bare returns an ID without what Debezium's header converters json and json_schema add. The schema changes with the table.
func bare(id string) string {
	var with struct{ Payload json.RawMessage }
	if strings.HasPrefix(id, `{"schema":{`) && json.Unmarshal([]byte(id), &with) == nil && with.Payload != nil && string(with.Payload) != "null" {
		id = string(with.Payload)
	}
	if strings.HasPrefix(id, `"`) {
		_ = json.Unmarshal([]byte(id), &id) // other text stays as it is
	}
	return id
}

// serialKey matches what InboxKey of the package consume/event returns for a serial ID, which may be wrapped.
var serialKey = regexp.MustCompile(`^(-?[0-9]+|["{].*)(#h[0-9a-f]{16})(?:#w([0-9a-f]{16}))?$`)

// namesOf returns the name under which an event is claimed, and then those under which it may have been stored:
// with a hash that does not cover its table, without the hash of a serial ID, and wrapped.
func namesOf(id string) []string {
	var hash, withoutTable string
	if parts := serialKey.FindStringSubmatch(id); parts != nil {
		id, hash = parts[1], parts[2]
		if parts[3] != "" {
			withoutTable = "#h" + parts[3]
		}
	}
	return slices.Compact([]string{bare(id) + hash, bare(id) + withoutTable, bare(id), id})
}

// Claim is the exclusive right to handle one event, until the lease ends.
type Claim struct {
	inbox      Inbox
	key, token string
}

// Claim takes an event for a consumer, such as "mail". It fails with [ErrDuplicate], [ErrClaimed], or an error of Redis. After the work, call
// [Claim.Complete] or [Claim.Release].
func (b Inbox) Claim(ctx context.Context, consumer, id string) (*Claim, error) {
	b.Keep, b.Lease = cmp.Or(b.Keep, 15*24*time.Hour), cmp.Or(b.Lease, 30*time.Second)
	switch {
	case consumer == "" || strings.Contains(consumer, ":"):
		return nil, errors.New("redisinbox: the consumer needs a name without a colon")
	case id == "":
		return nil, errors.New("redisinbox: the event has no ID: does the record have the header id?")
	case min(b.Keep, b.Lease) < time.Millisecond:
		return nil, errors.New("redisinbox: Keep and Lease must be at least a millisecond")
	}
	names := namesOf(id)
	c := &Claim{b, "inbox:" + consumer + ":" + names[0], rand.Text()}
	value, err := "", error(redis.Nil)
	for _, name := range names[1:] {
		if errors.Is(err, redis.Nil) {
			value, err = b.Client.Get(ctx, "inbox:"+consumer+":"+name).Result()
		}
	}
	if errors.Is(err, redis.Nil) {
		value, err = claim.Run(ctx, b.Client, []string{c.key}, c.token, b.Lease.Milliseconds()).Text()
	}
	switch {
	case err != nil:
		return nil, unavailableError{fmt.Errorf("redisinbox: claim an event: %w", err)}
	case value == done:
		return nil, ErrDuplicate
	case value != c.token:
		return nil, ErrClaimed
	}
	return c, nil
}

// Renew starts the lease again. It fails with [ErrLost] if another handler has taken the event.
func (c *Claim) Renew(ctx context.Context) error { return c.set(ctx, "renew", c.token, c.inbox.Lease) }

// Complete remembers the event as handled. It fails with [ErrLost] while another handler has the event.
func (c *Claim) Complete(ctx context.Context) error {
	return c.set(ctx, "complete", done, c.inbox.Keep)
}

// Release gives the event back, so that it can be claimed again immediately. If the claim has expired or is complete, it does nothing.
func (c *Claim) Release(ctx context.Context) error {
	if err := c.set(ctx, "release", c.token, 0); !errors.Is(err, ErrLost) {
		return err
	}
	return nil
}

func (c *Claim) set(ctx context.Context, action, value string, expiry time.Duration) error {
	switch ours, err := replace.Run(ctx, c.inbox.Client, []string{c.key}, c.token, value, expiry.Milliseconds()).Bool(); {
	case err != nil:
		return unavailableError{fmt.Errorf("redisinbox: %s a claim: %w", action, err)}
	case !ours:
		return ErrLost
	}
	return nil
}

// keep renews the claim until ctx ends or the claim is lost. If Redis does not answer, the next renewal may still be in time.
func (c *Claim) keep(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(c.inbox.Lease / 3):
		}
		if err := c.Renew(ctx); errors.Is(err, ErrLost) {
			return err
		}
	}
}
