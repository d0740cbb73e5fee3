package halt

import (
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
)

// Releases have applied Kafka's rules with every broker, and have stored its reasons in decisions.
func TestADecisionCoversAnIllegalSubjectByItsFormerReason(t *testing.T) {
	if was, is := WithoutDetails(route.IllegalTopic("a b")), WithoutDetails(config.IllegalSubject("a*b")); was != is {
		t.Errorf("got %q, want %q", is, was)
	}
}

func TestADecisionCoversARefusalByItsFormerReason(t *testing.T) {
	was := WithoutDetails("the endpoint answers 400 Bad Request")
	if is := WithoutDetails("the endpoint 'sink.webhook[1] (https://crm.example.com)' answers 400 Bad Request"); was != is {
		t.Errorf("got %q, want %q", is, was)
	}
}
