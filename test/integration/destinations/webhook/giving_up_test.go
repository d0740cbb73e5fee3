package webhook

import (
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

// awaitFailing waits until `dlq show` names the event with this id.
func (h hook) awaitFailing(id string) {
	h.T.Helper()
	h.AwaitDo(0, "dlq show", "failing at event", id)
}

func (h hook) giveUp(id string) {
	h.T.Helper()
	h.awaitFailing(id)
	h.Do(0, "dlq add "+id)
}

// expectNoRepetition checks that the bridge has sent each event once, in one session.
func (h hook) expectNoRepetition(bridge *site.Process) {
	h.T.Helper()
	h.pass("z1")
	if sessions := bridge.AwaitStatus()["sessions"]; sessions != 1.0 || h.duplicates() > 0 {
		h.T.Errorf("got %d duplicates in %v sessions, want none in one", h.duplicates(), sessions)
	}
}

func TestGivingUpRepeatsNoOtherEvent(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		keys          site.Keys
		letters, keyA string
	}{
		"halt":    {site.Keys{}, "2 refused", "a1 a3 a-bad"},
		"parking": {parking, "1 parked, 2 refused", "a1 a-bad a3"},
	} {
		t.Run(name, func(t *testing.T) {
			eachWay(t, func(h hook) {
				h.SetUp(test.keys, site.Keys{Database: "audit: true"})
				h.answer(http.StatusInternalServerError, "bad")
				bridge := h.Run()
				h.pass("a1")
				h.Write("a-bad", "b-bad", "a3")
				h.backlog(300, "i % 100")
				h.awaitEvents(301)
				h.giveUp(h.IDOf("a-bad"))
				h.giveUp(h.IDOf("b-bad"))
				h.awaitLetters(test.letters)
				h.expectNoRepetition(bridge)
				h.AwaitDo(0, "dlq show", "no halt is recorded")
				h.Do(0, "audit")
				h.SetJudge(nil)
				h.Do(0, "dlq retry")
				if got := h.firsts("a"); got != test.keyA {
					h.T.Errorf("got %s, want %s", got, test.keyA)
				}
			})
		})
	}
}

// The row is larger than the read buffer, so it arrives in parts.
func TestGivingUpAnElementOfAnArrayAndALargeRow(t *testing.T) {
	h := newHook(t, site.WAL)
	h.SetUp(site.Keys{Database: "messages: {prefix: outbox, topic: '$NAME.{aggregatetype}'}"})
	h.answer(http.StatusInternalServerError, "bad")
	bridge := h.Run()
	h.Exec(`SELECT pg_logical_emit_message(true, 'outbox', array_send(ARRAY[
		['first', 'order', 'm', 't', 'm1'], ['second', 'order', 'm', 't', 'm-bad'], ['third', 'order', 'n', 't', 'n1']]))`)
	large := strings.Repeat("bad", 250_000)
	h.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'l', 't', to_jsonb($1::text))", large)
	h.Write("a1")
	h.giveUp("second")
	h.giveUp(h.Query("SELECT id FROM outbox WHERE aggregateid = 'l'"))
	h.expectNoRepetition(bridge)
	h.SetJudge(nil)
	h.Do(0, "dlq retry", "2 published")
	if got := h.firsts("m"); got != "m1 m-bad" || h.firsts("l") != large {
		t.Errorf("got %s and %d bytes, want m1 m-bad and %d", got, len(h.firsts("l")), len(large))
	}
}

// Most rows that the decision covers are not read yet, because their key fills the buffer.
func TestGivingUpForTheSameReasonCoversOnlyTheBacklog(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling, site.Marking} {
		t.Run(source.Name, func(t *testing.T) {
			h := newHook(t, source)
			h.Options = ", concurrency: 2"
			h.SetUp(letters)
			h.answer(http.StatusUnprocessableEntity, "bad")
			bridge := h.Run()
			h.pass("a1")
			h.Write(append(slices.Repeat([]string{"a-bad"}, 5), "a-bad6")...)
			h.awaitFailing(h.IDOf("a-bad6"))
			for range 3 {
				h.Write(slices.Repeat([]string{"a-bad"}, 70)...)
			}
			h.Do(0, "dlq add --same-reason "+h.IDOf("a-bad6"))
			h.awaitLetters("216 refused")
			h.expectNoRepetition(bridge)

			h.Write(append(slices.Repeat([]string{"b-bad"}, 5), "b-bad6")...)
			h.awaitFailing(h.IDOf("b-bad6"))
			h.awaitLetters("221 refused")
			if shown := h.Do(0, "dlq show --json"); strings.Contains(shown, `"decided"`) {
				t.Errorf("the decision is still in effect: %s", shown)
			}
		})
	}
}

// A request that hangs keeps the bridge from storing the letter before the kill.
func TestGivingUpSurvivesACrashBeforeTheLetter(t *testing.T) {
	eachWay(t, func(h hook) {
		h.SetUp(parking)
		h.answer(http.StatusInternalServerError, "bad")
		h.Write("a-bad", "a2", "b1")
		bridge := h.Run()
		h.awaitFailing(h.IDOf("a-bad"))
		var hangs atomic.Bool
		hanging := make(chan struct{})
		h.SetJudge(func(_ http.ResponseWriter, r *http.Request, _ []receiver.Event) int {
			if !hangs.Swap(true) {
				close(hanging)
			}
			<-r.Context().Done()
			return http.StatusInternalServerError
		})
		<-hanging
		h.Do(0, "dlq add "+h.IDOf("a-bad"))
		bridge.Kill()
		h.awaitLetters("")
		h.answer(http.StatusInternalServerError, "bad")
		h.Run()
		h.pass("z1")
		h.awaitLetters("1 parked, 1 refused")
	})
}
