package webhook

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Of 50 keys with 10 events each, every other one has its fourth event refused.
func TestRefusalsCostNoSessionAndNoDuplicate(t *testing.T) {
	eachWay(t, func(h hook) {
		h.SetUp(parking, site.Keys{Database: "audit: true"})
		h.answer(http.StatusUnprocessableEntity, "bad")
		h.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
			SELECT 'order', i % 50, 't', to_jsonb(CASE WHEN i / 50 = 3 AND i % 2 = 0 THEN 'bad' ELSE (i / 50)::text END) FROM generate_series(0, 499) i`)
		bridge := h.Run()
		h.pass("z1")
		h.awaitLetters("150 parked, 25 refused")
		if status := bridge.AwaitStatus(); status["sessions"] != 1.0 || status["events"] != 326.0 || len(h.Events()) != 326 {
			h.T.Errorf("got %d events and %v, want 326 in one session", len(h.Events()), status)
		}
		h.Do(0, "dlq list", "the endpoint 'sink.webhook ("+h.Server.URL+")' answers 422")
		h.Do(0, "audit")
		h.Do(0, "prune --keep 1ms")
		h.AwaitQuery("175", "SELECT count(*) FROM outbox o JOIN walferry_state.dead_letters l ON encode(l.id, 'escape') = o.id::text")

		h.Do(1, "dlq retry", "0 published", "175 left")
		h.SetJudge(nil)
		h.Do(0, "dlq retry", "175 published")
		for key := range 50 {
			if got := strings.Replace(h.firsts(fmt.Sprint(key)), "bad", "3", 1); got != "0 1 2 3 4 5 6 7 8 9" {
				h.T.Errorf("key %d got %s", key, got)
			}
		}
		if got := len(h.Events()); got != 501 {
			h.T.Errorf("got %d events, want 501", got)
		}
	})
}

func TestTheBridgeHaltsAtTheFirstRefusal(t *testing.T) {
	eachWay(t, func(h hook) {
		h.SetUp()
		h.answer(http.StatusBadRequest, "bad")
		h.Write("a1", "a2", "a3", "a-bad", "b-bad", "a4", "b2")
		bridge := h.Run()
		bridge.AwaitState("failed", "answers 400")
		h.Expect("a1 a2 a3")
		at := regexp.MustCompile(`dlq add .* (\S+)\n`).FindStringSubmatch(h.AwaitDo(0, "dlq show", "dlq add", h.IDOf("a-bad")))
		h.Do(0, "dlq add --same-reason "+at[1])
		h.awaitLetters("2 refused")
		h.Expect("a1 a2 a3 a4 b2")
	})
}

func TestAKeyThatKeepsFailingIsParked(t *testing.T) {
	eachWay(t, func(h hook) {
		h.Options += ", give_up_after: 100ms"
		h.SetUp(parking)
		h.answer(http.StatusInternalServerError, "bad")
		h.Write("a-bad", "a2")
		bridge := h.Run()
		bridge.AwaitState("blocked", "answers 500")
		h.awaitLetters("") // so far the endpoint may be at fault
		h.pass("b1")
		h.awaitLetters("1 parked, 1 refused")
		h.Do(0, "dlq list", "give_up_after")
		h.Do(1, "dlq retry", "answers 500")

		h.Write("c-bad", "a3") // a is parked from an earlier session now, and must not keep b2 from showing that the endpoint works
		h.awaitLetters("2 parked, 1 refused")
		bridge.AwaitState("blocked", "answers 500")
		h.pass("b2")
		h.awaitLetters("2 parked, 2 refused")
		h.SetJudge(nil)
		h.Do(0, "dlq retry")
		h.Expect("b1 b2 a-bad a2 a3 c-bad")
	})
}

// No other key can show that the endpoint works, because the failing one fills the buffer.
func TestAPersonCanGiveUpAnEventThatKeepsFailing(t *testing.T) {
	eachWay(t, func(h hook) {
		h.SetUp(parking)
		h.answer(http.StatusInternalServerError, "bad")
		h.Write("a-bad")
		h.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'a', 't', '0' FROM generate_series(1, 1100)")
		h.Write("b1")
		h.Run()
		h.AwaitDo(0, "dlq show", "failing at event", h.IDOf("a-bad"), "answers 500")
		h.AwaitDo(1, "status", "`walferry dlq show` names the event")
		h.Do(0, "dlq add "+h.IDOf("a-bad"))
		h.awaitLetters("1100 parked, 1 refused")
		h.Expect("b1")
	})
}

// These answers are usually about the endpoint, so walferry never makes a dead letter because of them. In a batch, a good event is older.
func TestAPersonCanGiveUpAnEventWhateverTheAnswer(t *testing.T) {
	eachWay(t, func(h hook) {
		h.SetUp()
		for i, status := range []int{http.StatusUnauthorized, http.StatusGone, http.StatusServiceUnavailable} {
			bad := fmt.Sprint("b-bad", i)
			h.answer(status, "bad")
			h.Write(fmt.Sprint("a", i), bad, fmt.Sprint("b", i))
			bridge := h.Run()
			h.AwaitDo(0, "dlq show", "failing at event", h.IDOf(bad), fmt.Sprint("answers ", status))
			h.Do(0, "dlq add "+h.IDOf(bad))
			h.awaitLetters(fmt.Sprint(i+1, " refused"))
			h.pass(fmt.Sprint("z", i))
			bridge.Stop()
		}
		if got := h.firsts("a") + " " + h.firsts("b"); got != "a0 a1 a2 b0 b1 b2" {
			h.T.Errorf("got %s, want all but the bad events", got)
		}
	})
}

// Django answers so if the host is not in ALLOWED_HOSTS.
func TestAnEndpointThatRefusesEverythingKeepsItsBacklog(t *testing.T) {
	eachWay(t, func(h hook) {
		h.SetUp(letters)
		h.answer(http.StatusBadRequest, "")
		h.backlog(300, "i % 100")
		h.Run().AwaitState("blocked", "answers 400", "refused several events in a row")
		h.AwaitDo(1, "status", "answers 400")
		h.awaitLetters("5 refused")
		h.SetJudge(nil)
		h.awaitEvents(295)
		h.pass("z1") // a retry refuses letters that the checkpoint has not passed
		h.Do(0, "dlq retry", "5 published")
		if got := len(h.Events()); got != 301 {
			h.T.Errorf("got %d events, want 301", got)
		}
	})
}

func TestARunOfBadEventsPassesAfterADecisionOrAGoodEvent(t *testing.T) {
	eachWay(t, func(h hook) {
		h.SetUp(letters)
		h.answer(http.StatusUnprocessableEntity, "bad")
		h.Write(slices.Repeat([]string{"a-bad"}, 40)...)
		h.Run()
		at := regexp.MustCompile(`dlq add .* (\S+)\n`).FindStringSubmatch(h.AwaitDo(0, "dlq show", "failing at event", "dlq add"))
		h.awaitLetters("5 refused")
		h.Do(0, "dlq add --same-reason "+at[1])
		h.awaitLetters("40 refused")

		h.pass("z1")
		h.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', i, 't', '"bad"' FROM generate_series(1, 20) i`)
		h.AwaitDo(0, "dlq show", "failing at event")
		h.pass("z2")
		h.awaitLetters("60 refused")
	})
}

// The sink itself stores the dead letter of an event that is in flight.
func TestALetterThatTheStoreRefusesHaltsAtItsEvent(t *testing.T) {
	eachWay(t, func(h hook) {
		h.SetUp(letters)
		h.Exec(`CREATE FUNCTION no_room() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
			CREATE TRIGGER no_room BEFORE INSERT ON walferry_state.dead_letters FOR EACH ROW WHEN (length(NEW.wal) > 1000) EXECUTE FUNCTION no_room()`)
		h.answer(http.StatusRequestEntityTooLarge, "bad")
		h.Write("a-bad!", "a2")
		h.Run()
		h.AwaitDo(0, "dlq show", "halted before", h.IDOf("a-bad!"), "its dead letter cannot be stored")
		h.Do(0, "dlq add "+h.IDOf("a-bad!"))
		h.awaitLetters("1 refused")
		h.pass("z1")
		h.SetJudge(nil)
		h.Do(0, "dlq retry", "1 published")
		if got := strings.Fields(h.firsts("a")); !slices.Equal(got, []string{"a2", "a-bad!"}) {
			h.T.Errorf("got %s", got)
		}
	})
}

func TestAnEventThatPassesAfterAllIsNoLongerNamed(t *testing.T) {
	eachWay(t, func(h hook) {
		h.SetUp()
		h.answer(http.StatusInternalServerError, "bad")
		h.Write("a-bad")
		bridge := h.Run()
		h.AwaitDo(0, "dlq show", "failing at event", h.IDOf("a-bad"))
		bridge.Kill()
		h.Write("b1")
		h.Run()
		h.Expect("b1")
		h.SetJudge(nil)
		h.Expect("b1 a-bad")
		h.AwaitDo(0, "dlq show", "no halt is recorded")
	})
}

func TestLettersThatKeepFailingDoNotHideTheOthers(t *testing.T) {
	h := newHook(t, site.WAL)
	h.SetUp(letters)
	h.answer(http.StatusUnprocessableEntity, "-")
	h.Write(append(slices.Repeat([]string{"a-bad", "a-bad", "a-bad", "a1"}, 4), "a-good")...)
	h.Run()
	h.pass("z1")
	h.answer(http.StatusServiceUnavailable, "-")
	h.Do(1, "dlq retry", "0 published", "it was not tried")
	h.answer(http.StatusInternalServerError, "bad")
	h.Do(1, "dlq retry", "1 published", "12 left")
}

func TestRecoverKeepsTheIDsAndMakesDeadLetters(t *testing.T) {
	h := newHook(t, site.WAL)
	h.SetUp(parking)
	h.SetJudge(func(_ http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
		h.Keep(events)
		panic(http.ErrAbortHandler)
	})
	h.Write("a1", "a-bad", "a3")
	bridge := h.Run()
	h.awaitEvents(2)
	bridge.Kill()
	h.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", h.Name)
	h.Exec("SELECT pg_drop_replication_slot($1)", h.Name)
	h.answer(http.StatusUnprocessableEntity, "bad")
	h.Do(0, "recover", "`walferry dlq list`", "for a dead letter")
	h.Run()
	h.Write("a4")
	h.pass("b1")
	h.awaitLetters("2 parked, 1 refused")
	h.SetJudge(nil)
	h.Do(0, "dlq retry")
	if got := h.firsts("a"); got != "a1 a-bad a3 a4" {
		t.Errorf("got %s", got)
	}
}

var kills = flag.Int("kills", 3, "how often the tests with kills kill walferry")

// kill starts a bridge, and kills and restarts it at random times.
func (h hook) kill() {
	random := rand.New(rand.NewPCG(1, 2))
	for bridge, n := h.Run(), 0; n < *kills; bridge, n = h.Run(), n+1 {
		site.AwaitMore(bridge)
		<-time.After(time.Duration(random.IntN(1000)) * time.Millisecond)
		bridge.Kill()
	}
}

// A dead letter may be stored before the checkpoint covers the earlier events of its key, and its event may pass after the restart.
func TestKillsAmongRefusals(t *testing.T) {
	eachWay(t, func(h hook) {
		h.SetUp(parking)
		var refused sync.Map // each for a moment, which is long enough to split a batch
		h.SetJudge(func(_ http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
			for _, e := range events {
				if key := string(e.Key); key < "k3" && strings.HasSuffix(string(e.Value), "7}") && e.WebhookID < "msg_8" {
					if since, _ := refused.LoadOrStore(e.WebhookID, time.Now()); time.Since(since.(time.Time)) < 200*time.Millisecond {
						return http.StatusUnprocessableEntity
					}
				}
			}
			return http.StatusOK
		})
		load := h.Load(site.InsertOutbox, 100)
		h.kill()
		h.AwaitQuery("true", "SELECT count(DISTINCT kind) = 2 FROM walferry_state.dead_letters")
		load.Stop()
		h.SetJudge(nil)
		h.pass("z1")
		h.Do(0, "dlq retry")
		load.Prove(func() [][]byte { return slices.DeleteFunc(h.Payloads(), func(p []byte) bool { return p[0] != '{' }) })
	})
}

// The rows that wait behind the refused one fail too. The advice to delete a row must not be about one of those.
func TestACommandNamesTheRefusedRow(t *testing.T) {
	h := newHook(t, site.WAL)
	h.SetUp()
	h.answer(http.StatusUnprocessableEntity, "bad")
	h.Write("a1", "a-bad", "a3", "a4", "a5")
	h.Do(65, "replay --from-table --in-place", h.IDOf("a-bad"))
}
