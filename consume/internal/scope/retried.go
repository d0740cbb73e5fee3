package scope

import "context"

type retriedKey struct{}

// WithRetried notes that the records of a call come from a retry topic.
func WithRetried(ctx context.Context) context.Context {
	return context.WithValue(ctx, retriedKey{}, true)
}

// Retried reports whether ctx derives from a result of [WithRetried].
func Retried(ctx context.Context) bool { return ctx.Value(retriedKey{}) != nil }
