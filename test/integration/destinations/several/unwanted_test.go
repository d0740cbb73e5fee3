package several

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// The stored note has its reason only as text, so this also fails if that text is reworded.
func TestAHaltAtAnUnwantedTopicEndsWhenItIsIgnored(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	d := site.Deployment{Site: s, Source: site.WAL, Broker: brokers.NewEndpoint(s, nil)}
	onlyOrders := site.Keys{Table: "allowed_topics: [$NAME.order]"}
	d.Use(onlyOrders)
	s.Do(0, "init")
	p := s.Run()
	write(s, "invoice", "i1")
	write(s, "order", "a1")
	p.AwaitState("failed")
	s.AwaitDo(0, "dlq show", "add it to ignore.topics")

	d.Use(onlyOrders, site.Keys{Database: "ignore: {topics: [$NAME.invoice]}"})
	p.Reload("applied")
	d.Expect("a1")
}
