package scenarios

import (
	"fmt"

	"github.com/walferry/walferry/internal/testkit/brokers"
)

var (
	toKafka = broker{
		name: "kafka", start: brokers.Kafka, startBreakable: brokers.BreakableKafka, isKafka: true, consumers: true, partitions: true, readable: true,
		place: func(n int) string { return fmt.Sprint("partition 1, offset ", n-1) },
	}
	toJetStream = broker{
		name: "nats", start: brokers.JetStream, startBreakable: brokers.BreakableJetStream, consumers: true, readable: true, deduplicates: true,
		place: func(n int) string { return fmt.Sprint("sequence ", n) },
	}
	toFile = broker{name: "file", start: brokers.File, partitions: true, oneWriter: true}
)

func init() { allBrokers = append(allBrokers, toKafka, toJetStream, toFile) }
