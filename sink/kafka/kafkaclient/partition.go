package kafkaclient

import (
	"hash/crc32"
	"hash/fnv"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Partitioner sends a record to its Partition. If that is negative, the hash of the key chooses. hash is the option kafka.partitioner:
// crc32 chooses as librdkafka does by default, fnv1a as Sarama's default and kafka-go's Hash do, and anything else as Kafka's Java client
// does, with murmur2.
//
// An empty key is hashed like any other, so its events keep their order. librdkafka's default gives them random partitions.
func Partitioner(hash string) kgo.Partitioner {
	switch hash {
	case "crc32":
		return partitioner{kgo.StickyKeyPartitioner(func(key []byte, n int) int { return int(crc32.ChecksumIEEE(key) % uint32(n)) })}
	case "fnv1a": // kgo.SaramaHasher differs from Sarama for negative hashes
		return partitioner{kgo.StickyKeyPartitioner(kgo.SaramaCompatHasher(fnv1a))}
	}
	return partitioner{kgo.StickyKeyPartitioner(nil)}
}

func fnv1a(key []byte) uint32 {
	hash := fnv.New32a()
	_, _ = hash.Write(key) // it never fails
	return hash.Sum32()
}

type partitioner struct{ byKey kgo.Partitioner }

func (p partitioner) ForTopic(topic string) kgo.TopicPartitioner {
	byKey := p.byKey.ForTopic(topic)
	return &topicPartitioner{byKey, byKey.(kgo.TopicPartitionerOnNewBatch)}
}

type topicPartitioner struct {
	byKey                          kgo.TopicPartitioner
	kgo.TopicPartitionerOnNewBatch // moves records without a key to another partition
}

func (p *topicPartitioner) RequiresConsistency(r *kgo.Record) bool {
	return r.Partition >= 0 || r.Key != nil
}

func (p *topicPartitioner) Partition(r *kgo.Record, n int) int {
	if r.Partition >= 0 {
		return int(r.Partition)
	}
	return p.byKey.Partition(r, n)
}
