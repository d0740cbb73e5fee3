package sqs

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestDoctorNamesSettingsThatLoseMessages(t *testing.T) {
	s := newShop(t, site.WAL)
	s.SetUp()
	s.Set(map[string]string{"MessageRetentionPeriod": "345600", "MaximumMessageSize": "1048576"}) // the defaults of AWS
	s.Do(0, "doctor", "within 4 days", "has no dead-letter queue")

	s.Set(map[string]string{"MessageRetentionPeriod": "60", "RedrivePolicy": `{"maxReceiveCount": 3}`})
	s.Do(1, "doctor", "within 1m0s", "MessageRetentionPeriod=1209600", "--endpoint-url "+s.Front.URL, "overtake")

	s.Set(map[string]string{"MessageRetentionPeriod": "1209600", "MaximumMessageSize": "262144"})
	s.Do(0, "doctor", "for 14 days", "takes messages of 262144 bytes")

	s.Set(map[string]string{"FifoQueue": "false"})
	s.Do(1, "doctor", "is no FIFO queue")
	s.failAll(queues.Fault{Code: "AccessDenied"})
	s.Do(1, "doctor", "allow sqs:GetQueueAttributes")
}

// The proxy fails the test if a message has a group or a deduplication id.
func TestAStandardQueueOrTopicIsAcceptedWithANote(t *testing.T) {
	t.Parallel()
	for _, k := range []kind{standardQueue, standardTopic} {
		t.Run(k.sink, func(t *testing.T) {
			const note = "keeps no order and drops no duplicates"
			s := k.newShop(t, site.WAL)
			s.Do(0, "config new --dsn "+s.DSN+" --sink "+k.sink+" --url "+s.Broker.Address(), note)
			s.SetUp()
			s.Do(0, "doctor", note)
			s.Write("a1", "b1")
			s.Run()
			s.Expect("a1 b1")
			s.Env = append(s.Env, "WALFERRY_DSN="+s.DSN, "WALFERRY_BROKERS="+s.Broker.Address())
			s.Bare("config", "new", "--config", "-").Exit(0, k.sink+":", note)
		})
	}
}
