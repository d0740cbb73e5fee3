package bridge

import (
	"fmt"
	"io"
	"testing"

	"github.com/walferry/walferry/internal/route/schema"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/sink"
)

// Each session of an outage stops at the same event. Without a drain, each would send the unacknowledged events before it again.
func TestAnOutageOfTheRegistryIsRetriedAfterADrain(t *testing.T) {
	err := fmt.Errorf("%w: %w", schema.ErrUnavailable, io.EOF)
	if class := classify(err).class; class != Retry || !wal.WouldRepeat(err, sink.Retry) {
		t.Errorf("class %s, drain %t", class, wal.WouldRepeat(err, sink.Retry))
	}
}
