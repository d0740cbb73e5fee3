package sqs

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func (s shop) awaitReadiness(p *site.Process, want int, reason string) {
	s.T.Helper()
	site.Await(s.T, "the readiness", func() error {
		if got, body := p.Get("/readyz"); got != want || !strings.Contains(body, reason) {
			return fmt.Errorf("got %d %s, want %d %s", got, body, want, reason)
		}
		return nil
	})
}

// runWith starts an instance with more variables.
func (s shop) runWith(variables ...string) *site.Process {
	usual := s.Env
	defer func() { s.Env = usual }()
	s.Env = slices.Concat(usual, variables)
	return s.Run()
}

func TestAnInstanceThatCannotSendIsNotReady(t *testing.T) {
	withBoth(t, func(s shop) {
		s.SetUp()
		leader := s.Run()
		leader.AwaitState("streaming")

		misdirected := s.runWith("AWS_ENDPOINT_URL=http://" + servers.HeldAddr(s.T))
		s.awaitReadiness(misdirected, http.StatusServiceUnavailable, "connection refused")
		misdirected.Stop()

		anonymous := s.runWith("AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY=")
		s.awaitReadiness(anonymous, http.StatusServiceUnavailable, "no AWS credentials")
		leader.Stop()
		anonymous.AwaitState("streaming")
		s.awaitReadiness(anonymous, http.StatusServiceUnavailable, "no AWS credentials")
	})
}

func TestARoleThatMayOnlySendIsReady(t *testing.T) {
	withBoth(t, func(s shop) {
		s.allowOnlySending()
		s.SetUp()
		s.Write("a1")
		s.awaitReadiness(s.Run(), http.StatusOK, "")
		s.Expect("a1")
	})
}

func TestAMissingQueueStopsARolloutAndAReloadButNotInit(t *testing.T) {
	s := newShop(t, site.WAL)
	s.Check(s.Consumer.Delete(t.Context()))
	s.Use()
	s.Do(0, "init", "warning: sink.sqs", "create the queue")
	bridge := s.Run()
	s.awaitReadiness(bridge, http.StatusServiceUnavailable, "QueueDoesNotExist")
	_, err := queues.Create(t.Context(), s.Server, s.Name+".fifo")
	s.Check(err)
	s.awaitReadiness(bridge, http.StatusOK, "")

	s.URL = queues.URLOf(s.Front.URL, "mistyped")
	s.Use()
	bridge.Reload("failed")
	s.Write("a1")
	s.Expect("a1")
}
