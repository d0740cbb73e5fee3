package natsjs

import (
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"
)

// Bucket has the positions of all groups. If it is missing, a consumer creates it with as many replicas as its stream has. In an account
// that requires max_bytes, it gets 16 MiB, or less if the account lacks the room.
const Bucket = "walferry_consumers"

const (
	largestBucket  = 16 << 20
	smallestBucket = 4 * finishedLimit
)

// The server's errors about the size of a new stream.
const (
	noRoom       jetstream.ErrorCode = 10047
	sizeRequired jetstream.ErrorCode = 10113
	sizeTooLarge jetstream.ErrorCode = 10122
)

// openBucket creates the bucket if it is missing.
func openBucket(ctx context.Context, js jetstream.JetStream, replicas int) (jetstream.KeyValue, error) {
	bucket, err := js.KeyValue(ctx, Bucket)
	if errors.Is(err, jetstream.ErrBucketNotFound) {
		bucket, err = createBucket(ctx, js, replicas)
	}
	if err != nil {
		return nil, fmt.Errorf("bucket %s: %w", Bucket, err)
	}
	return bucket, nil
}

// createBucket sets a size only if it must, because a full bucket stops all groups.
func createBucket(ctx context.Context, js jetstream.JetStream, replicas int) (jetstream.KeyValue, error) {
	cfg := jetstream.KeyValueConfig{Bucket: Bucket, Replicas: replicas}
	for {
		bucket, err := js.CreateKeyValue(ctx, cfg)
		code := errorCode(err)
		doesNotFit := code == noRoom || code == sizeTooLarge
		switch {
		case code == sizeRequired && cfg.MaxBytes == 0:
			cfg.MaxBytes = largestBucket
		case doesNotFit && cfg.MaxBytes > smallestBucket:
			cfg.MaxBytes /= 2
		default:
			return bucket, err
		}
	}
}

// errorCode returns 0 unless the server has refused a request.
func errorCode(err error) jetstream.ErrorCode {
	if refusal, ok := errors.AsType[*jetstream.APIError](err); ok {
		return refusal.ErrorCode
	}
	return 0
}
