package kafka

import (
	"encoding/hex"
	"fmt"
	"os"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// saramasPartitions returns the partition, of seven, that Sarama has chosen for each key that a text column can hold.
func saramasPartitions(s *site.Site) map[string]string {
	table, err := os.ReadFile(repo.Path("sink/kafka/kafkaclient/testdata/goclients.txt"))
	s.Check(err)
	partitions := map[string]string{}
	for line := range strings.Lines(string(table)) {
		fields := strings.Fields(line)
		if fields[0] != "sarama" {
			continue
		}
		key, err := hex.DecodeString(fields[1][1:])
		s.Check(err)
		if utf8.Valid(key) && string(key) != "\x00" {
			partitions[string(key)] = fields[5]
		}
	}
	return partitions
}

// The bridge and a replay choose partitions, and reconcile and find must look in the same ones.
func TestKeysStayWhereARelayInGoHasPutThem(t *testing.T) {
	eachDelivery(t, func(t *testing.T, n tenant) {
		n.configure("partitioner: fnv1a, topics: {partitions: 7}")
		want := saramasPartitions(n.Site)
		for key := range want {
			n.Exec(site.InsertOutbox, key, "1")
		}
		n.runToEnd().Exit(0)
		bridge := n.Run()
		bridge.AwaitState("streaming")
		n.Do(0, "reconcile")
		for _, key := range []string{"", "a", "order-1"} {
			n.Do(0, "find "+n.Query("SELECT id::text FROM outbox WHERE aggregateid = $1", key), "partition "+want[key]+",")
		}
		n.Do(0, "replay --from-table --in-place")
		bridge.Stop()

		records := 0
		brokers.ReadKafka(t, []string{n.addr}, brokers.Topic(n.topic), func(r *kgo.Record) {
			records++
			if want := want[string(r.Key)]; fmt.Sprint(r.Partition) != want {
				t.Errorf("key %q: got partition %d, want %s", r.Key, r.Partition, want)
			}
		})
		if records != 44 {
			t.Errorf("got %d records, want two for each of 22 keys", records)
		}
	})
}
