package poison

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// allowBytes sets max.message.bytes of a topic of the world, and waits until it applies.
func allowBytes(w *world.World, name, size string) {
	w.T.Helper()
	admin, topic := w.Kafka().Admin(), w.Prefix+"."+name
	if _, err := admin.AlterTopicConfigs(w.T.Context(), []kadm.AlterConfig{{Name: "max.message.bytes", Value: &size}}, topic); err != nil {
		w.T.Fatal(err)
	}
	world.Await(w.T, "the new limit", func() error {
		configs, err := admin.DescribeTopicConfigs(w.T.Context(), topic)
		if err == nil && kafkaclient.ConfigValues(configs[0])["max.message.bytes"] != size {
			err = errors.New("it is the old one")
		}
		return err
	})
}
