package scenarios

import (
	"github.com/walferry/walferry/internal/testkit/brokers"
)

func init() {
	allBrokers = append(allBrokers, broker{name: "sqs", start: brokers.SQS, deduplicates: true, slow: true})
}
