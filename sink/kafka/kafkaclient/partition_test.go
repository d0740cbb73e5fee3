package kafkaclient

import (
	"encoding/hex"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestKeysGoWhereLibrdkafkaPutsThem(t *testing.T) {
	comparePartitions(t, "testdata/librdkafka.txt", 444, map[string]string{"default": "crc32", "consistent": "crc32", "murmur2_random": "murmur2"})
}

func TestKeysGoWhereSaramaAndKafkaGoPutThem(t *testing.T) {
	comparePartitions(t, "testdata/goclients.txt", 288, map[string]string{"sarama": "fnv1a", "kafka-go": "fnv1a"})
}

// comparePartitions checks a file with the partitions that other clients have chosen. hashes has our name for each of their partitioners.
func comparePartitions(t *testing.T, file string, total int, hashes map[string]string) {
	t.Helper()
	table, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(table)), "\n")
	counts, compared := strings.Fields(lines[1])[2:], 0
	for _, line := range lines[2:] {
		fields := strings.Fields(line)
		hash := hashes[fields[0]]
		key, _ := hex.DecodeString(fields[1][1:])
		if fields[0] == "default" && len(key) == 0 {
			continue // librdkafka chooses at random; walferry does what its partitioner "consistent" does
		}
		for i, want := range fields[2:] {
			n, _ := strconv.Atoi(counts[i])
			if got := Partitioner(hash).ForTopic("t").Partition(&kgo.Record{Key: key, Partition: -1}, n); strconv.Itoa(got) != want {
				t.Errorf("%s: key %q goes to partition %d of %d, want %s", fields[0], key, got, n, want)
			}
			compared++
		}
	}
	if compared != total {
		t.Errorf("%d partitions were compared, want %d", compared, total)
	}
}
