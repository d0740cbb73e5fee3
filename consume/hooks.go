package consume

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/subscribe"
)

// Hooks show what a consumer does, for metrics and traces. The module consume/telemetry has them for Prometheus and OpenTelemetry.
// Each may be nil. They are called from many goroutines, and must return quickly.
type Hooks struct {
	// Call runs before each call of the handler, with its record or its batch. The handler gets the context that it returns, which must be
	// derived from ctx. If end is not nil, it gets the result.
	Call func(ctx context.Context, group string, records []*kgo.Record) (_ context.Context, end func(error))

	// Result runs after each attempt at a record. If a batch fails, its records have no result until they are tried again.
	Result func(subscribe.Result)

	// Rebalance runs for each partition that the consumer gets or gives up.
	Rebalance func(subscribe.Rebalance)
}
