package stream

import (
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestHugeValuesTakeNoMemory(t *testing.T) {
	const size = 16 << 20
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		w := world.HugeWorld(t, world.Newest(t), func(c *config.Config) { c.Delivery = delivery })
		want := w.Postgres().WriteHuge(size)
		w.Commands().HaltOnHuge("INSERT INTO outbox VALUES ('huge', 'order', 'k', NULL, 'T', repeat('x', $1))", size, size)
		w.MustPublish("order", want)
	}
}
