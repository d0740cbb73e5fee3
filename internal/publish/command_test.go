package publish

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/broker"
)

// fixedAddress is a broker that says nothing about prefixes. Its Open would panic.
type fixedAddress struct{ broker.Broker }

func (fixedAddress) Traits() broker.Traits { return broker.Traits{Name: "the queue"} }

func TestAPrefixIsRefusedUnlessTheBrokerKeepsItApart(t *testing.T) {
	var cfg broker.Config
	cfg.Route.TopicPrefix = "replay."
	if _, err := To(fixedAddress{}, cfg)(t.Context()); err == nil || !strings.Contains(err.Error(), `the queue cannot keep topics that begin with "replay."`) {
		t.Errorf("got %v", err)
	}
}
