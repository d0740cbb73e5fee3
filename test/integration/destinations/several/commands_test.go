package several

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestCommandsUseTheDestinationOfEachEntry(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	partner, endpoint := newHook(s, "partner", site.WAL)
	shop := newEntry(s, "shop", site.WAL, brokers.Kafka(s))
	stream := newEntry(s, "stream", site.WAL, brokers.JetStream(s))
	all := []*entry{partner, shop, stream}
	for _, e := range all {
		e.table = "on_poison: dead_letter, "
	}
	configure(all...)

	if sql := s.Do(0, "init --print"); strings.Count(sql, "-- Checkpoints and dead letters.") != 1 {
		t.Errorf("want the tables of the state once, for the endpoint:\n%s", sql)
	}
	s.Do(0, "init --admin-dsn "+s.DSN)
	p := s.Run()
	shop.Write("a1", "b1")
	for _, e := range all {
		e.Expect("a1 b1")
		e.awaitPassed()
	}

	s.AwaitDo(0, "status", "3 databases: 3 flowing (partner, shop, stream)")
	_, page := p.Get("/")
	for _, card := range []string{`id="partner".*?→ sink.webhook`, `id="shop".*?→ Kafka`, `id="stream".*?→ NATS`} {
		if !regexp.MustCompile("(?s)" + card).MatchString(page) {
			t.Errorf("the page does not match %s:\n%s", card, page)
		}
	}
	s.Do(0, "find "+shop.IDOf("a1"), "partner: ", "shop: ", "partition ", "stream: ", "sequence ")
	s.Do(78, "reconcile", "database partner: this reads events back", "add --database with one of: shop, stream")
	s.Do(0, "reconcile --database shop")
	s.Do(0, "repair --dry-run")
	s.Do(78, "shadow --database stream", "database stream: this does not work with NATS")

	s.Do(0, "replay --database partner --from-table --in-place")
	partner.Expect("a1 b1 a1 b1")
	s.Do(0, "pause --database shop")
	shop.Write("a2")
	stream.Expect("a1 b1 a2")
	partner.Expect("a1 b1 a1 b1 a2")
	shop.Expect("a1 b1")
	s.Do(0, "resume --database shop")
	shop.Expect("a1 b1 a2")

	shop.Write("c" + strings.Repeat("!", 600))
	letters := s.AwaitDo(0, "dlq list", "dead letters in table walferry_state.dead_letters and topic "+s.Name+"-dead and stream walferry_dead_letters: 3")
	for _, e := range all {
		if strings.Count(letters, "  "+e.name+"  ") != 1 {
			t.Errorf("want one dead letter of %s:\n%s", e.name, letters)
		}
	}
	s.Do(64, "dlq list "+s.Name+"-dead", "several brokers: add --database with one of: shop, stream")
	s.Do(0, "dlq list "+s.Name+"-dead --database shop", "dead letters in topic "+s.Name+"-dead: 1")
	s.Do(78, "dlq replay letters --group billing --database partner", "database partner: ")
	s.Do(1, "dlq replay "+s.Name+"-dead --group billing --database shop", `-dead" has no dead letter of consumer group "billing"`)

	s.Do(1, "doctor --send-test-event", " of partner\n", "Kafka of shop\n", "NATS of stream\n") // there are dead letters
	others := func(e receiver.Event) bool { return !strings.Contains(string(e.Value), "walferry.test") }
	if probes := slices.DeleteFunc(slices.Clone(endpoint.Events()), others); len(probes) != 1 {
		t.Errorf("the endpoint has got %d test events, want that of its own entry", len(probes))
	}
	s.Do(78, "doctor --send-test-event --database shop", "does not work with Kafka")
	if code, body := p.Get("/readyz"); code != http.StatusOK {
		t.Errorf("/readyz: got %d %s", code, body)
	}

	endpoint.URL += "/elsewhere" // the fingerprint has no address
	configure(all...)
	reloaded := s.Do(0, "reload")
	for _, want := range []string{"partner: .*: applied.*leaves out addresses", "shop: .*: unchanged"} {
		if !regexp.MustCompile(want).MatchString(reloaded) {
			t.Errorf("reload does not say %s:\n%s", want, reloaded)
		}
	}

	p.Stop()
	s.Do(64, "drop", "partner: this will be dropped", "shop: this will be dropped", "stream: this will be dropped", "--database")
	s.Do(0, "drop --yes --tables")
	const left = "SELECT (SELECT count(*) FROM pg_replication_slots WHERE database = current_database()) + (SELECT count(*) FROM pg_publication) + " +
		"(SELECT count(*) FROM pg_tables WHERE schemaname = 'public' OR schemaname LIKE 'walferry%')"
	if got := s.Query(left); got != "0" {
		t.Errorf("drop has left %s slots, publications and tables", got)
	}
}
