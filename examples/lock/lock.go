// Package lock lets services take turns at a resource outside of their databases, with a lock in Redis and a fencing token.
//
// A lock has a lease, so that a dead holder does not keep it. But a holder that is only paused does not know that its lease has ended.
// So each holder gets a higher number than the one before, and the resource rejects all but the highest that it has seen.
package lock

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// nextToken counts only while the caller has the lock. With a plain INCR, a holder that was paused before it would get a higher token
// than its successor.
const nextToken = `if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('INCR', KEYS[2]) end`

// With waits for a lock until ctx ends, and calls fn with the token for each of its requests to the resource.
//
// Redis must not lose the counter, or a token is used twice: set appendfsync always and noeviction, and do not fail over to a replica.
func With(ctx context.Context, client redis.UniversalClient, name string, lease time.Duration, fn func(token int64) error) error {
	mutex := redsync.New(goredis.NewPool(client)).NewMutex("lock:{"+name+"}",
		redsync.WithExpiry(lease), redsync.WithTries(math.MaxInt), redsync.WithTimeoutFactor(0.5))
	if err := mutex.LockContext(ctx); err != nil {
		return fmt.Errorf("lock %s: %w", name, err)
	}
	defer func() { _, _ = mutex.UnlockContext(context.WithoutCancel(ctx)) }() // if this fails, the lease ends it
	token, err := client.Eval(ctx, nextToken, []string{mutex.Name(), "token:{" + name + "}"}, mutex.Value()).Int64()
	if errors.Is(err, redis.Nil) {
		err = ErrStale
	}
	if err != nil {
		return fmt.Errorf("get a token for %s: %w", name, err)
	}
	return fn(token)
}
