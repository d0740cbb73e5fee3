package scenarios

import (
	"github.com/walferry/walferry/internal/testkit/brokers"
)

var toWebhook = broker{name: "webhook", start: brokers.Webhook}

func init() { allBrokers = append(allBrokers, toWebhook) }
