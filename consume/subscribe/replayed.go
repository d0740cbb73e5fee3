package subscribe

import (
	"context"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/internal/scope"
)

// Replayed reports whether a person has sent the event again, with `walferry dlq replay`, `walferry dlq retry` or `walferry replay`.
// ctx must be that of the handler, because a record of a retry topic has the same headers as a replayed dead letter.
func Replayed(ctx context.Context, e event.Event) bool {
	wasDeadLetter := e.Headers[HeaderGroup] != "" && !scope.Retried(ctx)
	return wasDeadLetter || e.Headers["walferry-replay-id"] != ""
}
