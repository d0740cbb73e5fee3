package oncall

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestAFillingSlotAndItsTransactionAreNamed(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	p := s.lead()
	s.ask(p, 0, "status", "flowing", "of its limit of 64 MiB")
	_, pid := s.begin()
	s.fill(57)
	s.CaughtUp()
	named := "the transaction of pid " + pid + ` (application "report"`
	grant := "GRANT pg_read_all_stats TO " + s.Name
	s.Do(1, "status", "keeps 89 % of its limit", named, grant, "pg_terminate_backend("+pid+")", "close to its limit")
	s.Do(0, "status --ignore-halt")
	s.Do(1, "doctor", named, grant, "SELECT pg_catalog.pg_terminate_backend("+pid+");")
	p.AwaitOutput("the slot keeps 8") // logged once from 80 % on, which the guard may see while the slot fills
	awaitText(t, p, "/metrics", `walferry_slot_limit_bytes{database="shop"} 6.7108864e+07`, `walferry_slot_room_bytes{database="shop"} 7.`)
	p.AwaitOutput("held back by the transaction of pid " + pid)
	if got := statusOf(p); !got.Ready || got.HeldBackBy == nil || got.HeldBackBy.Application != "report" {
		t.Errorf("got ready %t, held back by %v", got.Ready, got.HeldBackBy)
	}

	s.lose()
	p.Exit(66)
	s.Do(0, "recover --dry-run", "a new slot has to wait for "+named)
	recovering := s.Start("recover")
	recovering.AwaitOutput("a new slot has to wait for " + named)
	s.Exec("SELECT pg_terminate_backend(" + pid + ")")
	recovering.Exit(0)
}

func TestAPreparedTransactionIsNamed(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	conn, _ := s.begin()
	_, err := conn.Exec(t.Context(), "PREPARE TRANSACTION 'it''s\x1b[2J'")
	s.Check(err)
	s.lead()
	s.fill(40)
	s.CaughtUp()
	var statement string
	site.Await(t, "the transaction to be old", func() error {
		_, rest, found := strings.Cut(s.Do(0, "status"), "and type `")
		statement, _, _ = strings.Cut(rest, "`")
		if !found {
			return io.EOF
		}
		return nil
	})
	if strings.Contains(s.Said(), "\x1b") {
		t.Error("a name has reached the terminal as it is")
	}
	s.Exec(statement)
	s.AwaitQuery("0", "SELECT count(*) FROM pg_prepared_xacts")
}

func TestALostSlotIsScrapedBeforeTheProcessEnds(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	p := s.lead()
	scrape := func() string {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+p.Admin+"/metrics", http.NoBody)
		s.Check(err)
		request.Header.Set("X-Prometheus-Scrape-Timeout-Seconds", "10")
		answer, err := http.DefaultClient.Do(request)
		s.Check(err)
		defer answer.Body.Close()
		body, err := io.ReadAll(answer.Body)
		s.Check(err)
		return string(body)
	}
	s.begin()
	s.fill(limit)
	scrape()
	s.lose()
	p.AwaitOutput("ends after the next scrape")
	if want := `walferry_state{database="shop",state="slot_lost"} 1`; !strings.Contains(scrape(), want) {
		t.Errorf("the metrics do not have %s", want)
	}
	p.Exit(66)
}

func TestAfterAFastShutdownProgressIsUnknown(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	all := []*site.Process{s.lead(), s.Run()}
	all[1].AwaitState("standby")
	await := func(parts ...string) {
		for _, p := range all {
			awaitText(t, p, "/status", parts...)
		}
	}
	await(`"verdict":"flowing"`)
	s.Check(s.pg.Stop("fast"))
	await(`"verdict":"unknown"`, "the slot cannot be read")
	s.Check(s.pg.Start(t.Context()))
	await(`"verdict":"flowing"`)
}
