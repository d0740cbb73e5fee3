package webhook

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestConfigNewAndDoctor(t *testing.T) {
	h := newHook(t, site.Polling)
	h.Env = []string{"WALFERRY_DSN=" + h.DSN, "WALFERRY_BROKERS=" + h.URL}
	h.Bare("config", "validate").Exit(78, "needs WALFERRY_WEBHOOK_SECRET")
	h.Env = nil
	h.Do(0, "config new --source poll --sink webhook --dsn "+h.DSN+" --url "+h.URL)
	text, err := os.ReadFile(h.Path)
	h.Check(err)
	withoutAdmin, _, _ := strings.Cut(string(text), "admin:")
	h.Configure(withoutAdmin)
	h.Do(0, "init")
	h.Do(0, "doctor", "takes connections")
	if got := h.Requests(); got != 0 {
		t.Errorf("got %d requests, want none", got)
	}
	h.Do(1, "doctor --send-test-event", "answers 401", "secret")
	h.SetSecret(regexp.MustCompile(`whsec_[\w+/=]+`).FindString(withoutAdmin))
	h.Do(0, "doctor --send-test-event", "answers 204")
	if got := h.Events(); len(got) != 1 || got[0].Topic != "walferry.test" {
		t.Errorf("got %+v, want the test event", got)
	}
	h.Broker = brokers.File(h.Site)
	h.Use()
	h.Do(78, "doctor --send-test-event", "does not work with the file")
}

func TestAReplayReachesALiveEndpointOnlyOnRequest(t *testing.T) {
	h := newHook(t, site.WAL)
	h.SetUp(parking)
	h.Run()
	h.pass("a1")
	h.Do(1, "replay --from-table --dry-run", "--in-place", `"replay.*"`)
	h.Do(1, "replay --from-table", "--in-place", `"replay.*"`)

	other := brokers.NewEndpoint(h.Site, nil)
	other.Options = ", topics: 'replay.*'"
	h.endpoints("[" + other.YAML() + ", " + h.YAML() + "]")
	h.Use(parking)
	h.Do(0, "replay --from-table")
	if live, replayed := h.Requests(), other.Requests(); live != 1 || replayed != 1 {
		t.Errorf("got %d requests at the live endpoint and %d at the other, want one each", live, replayed)
	}
	h.Do(0, "replay --from-table --in-place")
	if got := h.firsts("a"); got != "a1 a1" {
		t.Errorf("got %s, want a new webhook-id in the replay", got)
	}
}

func TestACommandSendsTheTablesOfAPatternInTheirFormat(t *testing.T) {
	h := newHook(t, site.WAL)
	h.SetUp()
	h.Write("a1")
	for _, tenant := range []string{"t1", "t2", "t3"} {
		h.Exec(fmt.Sprintf("CREATE SCHEMA %s; CREATE TABLE %[1]s.outbox (LIKE outbox INCLUDING ALL); INSERT INTO %[1]s.outbox OVERRIDING SYSTEM VALUE TABLE outbox", tenant))
	}
	h.Use(site.Keys{Table: "on_poison: halt}, {table: 't*.outbox', content_type: application/vnd.tenant"})
	h.Do(0, "init --no-backfill")
	var typed atomic.Int64
	h.SetJudge(func(_ http.ResponseWriter, r *http.Request, _ []receiver.Event) int {
		if r.Header.Get("Content-Type") == "application/vnd.tenant" {
			typed.Add(1)
		}
		return http.StatusOK
	})
	h.Do(0, "replay --from-table --in-place", "4 rows")
	if got := typed.Load(); got != 3 {
		t.Errorf("got %d requests with the content type of the pattern, want 3", got)
	}
}
