package halt

import (
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/route"
)

// Releases have applied Kafka's rules with every broker, and have stored its reasons in decisions.
func TestADecisionCoversAnIllegalSubjectByItsFormerReason(t *testing.T) {
	if was, is := WithoutDetails(route.IllegalTopic("a b")), WithoutDetails(config.IllegalSubject("a*b")); was != is {
		t.Errorf("got %q, want %q", is, was)
	}
}
