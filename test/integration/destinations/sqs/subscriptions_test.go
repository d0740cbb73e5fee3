package sqs

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestAFifthHeaderDisplacesNoAttribute(t *testing.T) {
	const four = "eventType: type, tenant: id, a: id, b: id"
	s := fifoTopic.newShop(t, site.WAL)
	s.SetUp(site.Keys{Table: "headers: {" + four + "}"})
	s.Run().AwaitState("streaming")
	s.Use(site.Keys{Table: "headers: {" + four + ", region: id}"})
	for _, command := range []string{"reload", "run", "repair"} {
		s.Do(78, command, "has 5 headers", "app:region")
	}

	s.Use(site.Keys{Table: "headers: {" + four + ", 'app:region': id}"})
	s.Do(0, "reload")
	s.SetScript(func(r queues.Request) queues.Fault {
		for _, e := range r.Entries {
			if e.MessageAttributes["tenant"].StringValue == "" {
				t.Errorf("got %v, want the attribute tenant", e.MessageAttributes)
			}
		}
		return queues.Fault{}
	})
	s.Write("a1")
	if got := s.awaitEvents(1)[0].Headers; got["app:region"] == "" {
		t.Errorf("got %v, want the header app:region", got)
	}
}

func TestARoleThatMayOnlySendDoesNotFillANewTopic(t *testing.T) {
	s := fifoTopic.newShop(t, site.WAL)
	s.SetUp(letters)
	var requests atomic.Int32
	s.SetScript(func(r queues.Request) queues.Fault {
		if r.Action != "PublishBatch" {
			return queues.Fault{Code: "AuthorizationError", Status: http.StatusForbidden}
		}
		if requests.Add(1) == 1 { // the topic is created after this request
			return queues.Fault{Code: "NotFound", Status: http.StatusNotFound}
		}
		return queues.Fault{}
	})
	s.Write("a1", "a2")
	s.Run()
	s.AwaitDo(1, "status", "was missing", "walferry pause", "walferry resume")
	s.Do(0, "pause")
	if got := s.Events(); len(got) > 0 {
		t.Fatalf("got %d events before the consumers have subscribed", len(got))
	}
	s.Do(0, "resume")
	s.Expect("a1 a2")
}

// moto has no archives.
func TestATopicWithAnArchiveNeedsNoSubscription(t *testing.T) {
	const waits = "has no confirmed subscription"
	s := fifoTopic.newShop(t, site.WAL)
	s.Set(map[string]string{"SubscriptionsConfirmed": "0", "ArchivePolicy": "{}"})
	s.SetUp()
	s.Do(1, "doctor", waits)
	s.Write("a1")
	bridge := s.Run()
	bridge.AwaitState("blocked", waits)
	bridge.Kill()

	s.Set(map[string]string{"ArchivePolicy": `{"MessageRetentionPeriod": "30"}`})
	s.SetScript(func(r queues.Request) queues.Fault {
		if r.Action == "GetTopicAttributes" {
			return queues.Fault{Code: "AuthorizationError", Status: http.StatusForbidden}
		}
		return queues.Fault{}
	})
	s.Run().AwaitState("blocked", waits)

	s.SetScript(nil)
	s.Expect("a1")
	s.Set(map[string]string{"ArchivePolicy": `{"MessageRetentionPeriod": 7}`})
	s.AwaitDo(0, "doctor", "needs no subscription", "7-day")
}
