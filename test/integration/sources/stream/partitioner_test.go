package stream

import (
	"encoding/hex"
	"maps"
	"os"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/world"
)

// Each delivery has its own Kafka client, so each must get the partitioner.
func TestCRC32PutsKeysWhereLibrdkafkaDoes(t *testing.T) {
	table, err := os.ReadFile(repo.Path("sink/kafka/kafkaclient/testdata/librdkafka.txt"))
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{}
	for line := range strings.Lines(string(table)) {
		fields := strings.Fields(line)
		if key, _ := hex.DecodeString(fields[1][1:]); fields[0] == "consistent" && utf8.Valid(key) && string(key) != "\x00" {
			want[string(key)] = fields[5] // of 7 partitions
		}
	}
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			w := world.New(t, world.Newest(t), func(c *config.Config) {
				c.Delivery, c.Kafka.Partitioner, c.Kafka.Topics.Partitions = delivery, "crc32", 7
			})
			for key := range want {
				w.Insert(key, "1")
			}
			w.DrainAll()
			got := map[string]string{}
			for _, r := range w.Records() {
				got[string(r.Key)] = strconv.Itoa(int(r.Partition))
			}
			if len(got) != 23 || !maps.Equal(got, want) {
				t.Errorf("got  %v\nwant %v", got, want)
			}
		})
	}
}
