//go:build moto

package scenarios

import (
	"github.com/walferry/walferry/internal/testkit/brokers"
)

// Unlike SNS, moto forgets a deduplication id when the message is deleted.
func init() { allBrokers = append(allBrokers, broker{name: "sns", start: brokers.SNS}) }
