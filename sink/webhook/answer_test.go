package webhook

import (
	"slices"
	"testing"

	"github.com/walferry/walferry/sink/sender"
)

func TestOnly2xxIsDelivered(t *testing.T) {
	for status := 100; status < 1000; status++ {
		got := outcomeOf(status, nil, nil).Meaning
		accepts := 200 <= status && status <= 299
		refuses := slices.Contains([]int{400, 413, 415, 422, 431}, status)
		if (got == sender.Accepted) != accepts || (got == sender.Refused) != refuses {
			t.Errorf("status %d has the meaning %s", status, got)
		}
	}
}
