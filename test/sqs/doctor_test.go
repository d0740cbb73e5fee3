package sqs

import (
	"regexp"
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
	said := s.Do(1, "doctor", "takes only messages of 262144 bytes", "MaximumMessageSize=1048576", "or set sink.max_record to ")
	s.Use(site.Keys{Sink: "max_record: " + regexp.MustCompile(`max_record to (\w+)`).FindStringSubmatch(said)[1]})
	s.Do(0, "doctor", "for 14 days")

	s.Set(map[string]string{"FifoQueue": "false"})
	s.Do(1, "doctor", "is no FIFO queue")
	s.failAll(queues.Fault{Code: "AccessDenied"})
	s.Do(1, "doctor", "allow sqs:GetQueueAttributes")
}

func TestAStandardQueueIsRefused(t *testing.T) {
	s := newShop(t, site.WAL)
	const exitConfig = 78
	s.Do(exitConfig, "config new --dsn "+s.DSN+" --sink sqs --url "+s.Front.URL+"/"+queues.Account+"/standard", "must name a FIFO queue", "order")
}
