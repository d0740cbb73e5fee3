package sqs

import (
	"strconv"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/site"
)

// usualLimit is the default of Terraform's queues, and of SNS.
const usualLimit = 256 << 10

var claimChecks = site.Keys{Table: "on_poison_kind: {too_large: claim_check}"}

func (s shop) setLimit(bytes int) {
	s.Set(map[string]string{"MaximumMessageSize": strconv.Itoa(bytes)})
}

// writeSized writes an event whose payload has so many bytes.
func (s shop) writeSized(bytes int) {
	s.Exec(site.InsertOutbox, "k", `"`+strings.Repeat("x", bytes-2)+`"`)
}

// expectClaimCheck waits for the nth event.
func (s shop) expectClaimCheck(n int, want bool) {
	s.T.Helper()
	if e := s.awaitEvents(n)[n-1]; (e.Headers["walferry-claim-check"] == "true") != want {
		s.T.Errorf("event %d has %d bytes; want a claim check: %t", n, len(e.Value), want)
	}
}

func TestTheSizeLimitIsThatOfTheQueueOrTopic(t *testing.T) {
	withBoth(t, func(s shop) {
		s.SetUp(claimChecks)
		s.Run()
		for i, limit := range []int{usualLimit, queues.MaxBytes, usualLimit} {
			s.setLimit(limit)
			s.writeSized(300_000)
			s.expectClaimCheck(i+1, limit == usualLimit)
		}
	})
}

func TestADeadLetterPassesARaisedLimit(t *testing.T) {
	withBoth(t, func(s shop) {
		s.setLimit(usualLimit)
		s.SetUp(letters)
		s.writeSized(300_000)
		s.Run()
		s.awaitLetters("1 too_large")
		s.Do(0, "dlq list", "MaximumMessageSize allows 262144")
		s.setLimit(queues.MaxBytes)
		s.Do(0, "dlq retry", "1 published")
		s.expectClaimCheck(1, false)
	})
}

func TestTheLimitIsReadAfterAnOutage(t *testing.T) {
	withBoth(t, func(s shop) {
		s.setLimit(400_000)
		s.SetUp(claimChecks)
		s.failAll(queues.Fault{Code: "ExpiredToken"})
		s.writeSized(300_000)
		s.writeSized(500_000)
		s.Run().AwaitState("blocked")
		s.SetScript(nil)
		s.expectClaimCheck(1, false)
		s.expectClaimCheck(2, true)
	})
}

func TestNewAttributesGiveWayToALimitThatCannotBeRead(t *testing.T) {
	s := newShop(t, site.WAL)
	s.allowOnlySending()
	s.SetUp()
	s.writeSized(2000)
	s.Run()
	m := s.awaitEvents(1)[0].Message
	const lessThanTheID = 20
	s.setLimit(queues.Entry{Body: m.Body, MessageAttributes: m.MessageAttributes}.Size() - lessThanTheID)
	s.writeSized(2000)
	s.awaitEvents(2)
}

func TestATopicHasItsDefaultLimitIfThatCannotBeRead(t *testing.T) {
	s := fifoTopic.newShop(t, site.WAL)
	s.allowOnlySending()
	s.SetUp(claimChecks)
	s.writeSized(300_000)
	s.Run()
	s.expectClaimCheck(1, true)
}

func TestABatchIsSplitAtTheLimitOfItsTopic(t *testing.T) {
	s := fifoTopic.newShop(t, site.WAL)
	s.setLimit(1024)
	s.SetUp()
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', n, 'placed', '1' FROM generate_series(1, 100) n")
	s.Run()
	s.awaitEvents(100)
}
