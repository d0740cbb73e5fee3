package consume

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A partition may be revoked at the moment when its dead letter is acknowledged.
func TestAnAcknowledgementCountsAlthoughTheContextHasEnded(t *testing.T) {
	for range 50 { // select chooses at random
		ctx, revoke := context.WithCancel(t.Context())
		c := &Consumer{send: func(_ context.Context, r *kgo.Record, answer func(*kgo.Record, error)) {
			answer(r, nil)
			revoke()
		}}
		if err := c.produce(ctx, new(kgo.Record)); err != nil {
			t.Fatalf("got %v, want no error", err)
		}
	}
}
