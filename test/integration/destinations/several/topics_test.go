package several

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const (
	ignoreInvoices = "ignore: {topics: ['*.invoice']}, "
	onlyAllowed    = "ignore: {topics: ['*']}, "
	noLonger       = "no longer ignored"
)

func eachSource(t *testing.T, sources []site.Source, test func(*site.Site, site.Source)) {
	t.Parallel()
	for _, source := range sources {
		t.Run(source.Name, func(t *testing.T) {
			t.Parallel()
			test(site.New(t), source)
		})
	}
}

// write inserts an event of an aggregate type for each text.
func write(s *site.Site, kind string, texts ...string) {
	s.T.Helper()
	for _, text := range texts {
		s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ($1, $2, 'placed', $3)", kind, text[:1], `"`+text+`"`)
	}
}

// pruneUntil prunes until only these rows are left.
func pruneUntil(s *site.Site, want string) {
	s.T.Helper()
	site.Await(s.T, "the rows that stay", func() error {
		s.Do(0, "prune --keep 1ms")
		got := s.Query(`SELECT coalesce(string_agg(btrim(payload::text, '"'), ' ' ORDER BY payload::text), '') FROM outbox`)
		if len(got) < len(want) {
			s.T.Fatalf("prune has left the rows %q, want %q", got, want)
		}
		if got != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// advice returns the commands that status advises for so many rows that are no longer ignored.
func advice(s *site.Site, database string, rows int) (commands []string) {
	s.T.Helper()
	var reports []struct {
		Former struct {
			Rows int
			Hint string
		} `json:"formerly_ignored"`
	}
	s.Check(json.Unmarshal([]byte(s.AwaitDo(0, "status --json --database "+database)), &reports))
	if got := reports[0].Former.Rows; got != rows {
		s.T.Fatalf("status reports %d rows, want %d", got, rows)
	}
	for _, match := range regexp.MustCompile("`walferry (.*?)`").FindAllStringSubmatch(reports[0].Former.Hint, -1) {
		commands = append(commands, match[1])
	}
	return commands
}

func expectNoAdvice(s *site.Site, database string) {
	s.T.Helper()
	if got := advice(s, database, 0); got != nil {
		s.T.Fatalf("status advises %q, want nothing", got)
	}
}

// The entry that takes the topic has released the rows, and is paused while the other one passes them.
func TestMovedTopicKeepsItsBacklog(t *testing.T) {
	eachSource(t, []site.Source{site.WAL, site.Polling}, func(s *site.Site, source site.Source) {
		shop, _ := newHook(s, "shop", source)
		billing, _ := newHook(s, "billing", source)
		billing.keys = ignoreInvoices
		configure(shop, billing)
		s.Do(0, "init")
		s.Do(0, "pause --database shop")
		write(s, "invoice", "i1", "i2")
		write(s, "order", "a1")
		p := s.Run()
		s.AwaitQuery("1", `SELECT count(*) FROM walferry_readers.tables
			WHERE reader LIKE '%billing' AND held = '{}' AND passed > (SELECT max(xmin::text::bigint) FROM outbox)`)
		s.Do(0, "pause --database billing")

		shop.keys = ignoreInvoices
		billing.keys = ""
		configure(shop, billing)
		p.Reload("applied")
		s.Do(0, "resume --database shop")
		shop.Expect("a1")
		s.Do(0, "prune --keep 1ms --database shop", "deleted 0 rows")

		s.Do(0, "resume --database billing")
		billing.awaitState(p, "streaming")
		write(s, "invoice", "j1")
		pruneUntil(s, "i1 i2")
		s.AwaitDo(0, "status", "2 rows of topics that are "+noLonger)
		s.Do(1, "doctor --database billing", noLonger)
		s.Do(0, "repair --database billing", noLonger)
		s.Do(0, advice(s, "billing", 2)[0]+" --database billing")
		billing.ExpectIn(s.Name+".invoice", "j1 i1 i2")
		expectNoAdvice(s, "billing")
		pruneUntil(s, "")
	})
}

func TestDestinationTakesOnlyItsTopics(t *testing.T) {
	eachSource(t, []site.Source{site.WAL, site.Polling, site.Marking}, func(s *site.Site, source site.Source) {
		d := site.Deployment{Site: s, Source: source, Broker: brokers.NewEndpoint(s, nil)}
		allowing := func(topics string) site.Keys {
			return site.Keys{Database: "ignore: {topics: ['*', '*.secret']}", Table: "allowed_topics: [" + topics + "]"}
		}
		d.Use(allowing("$NAME.order*"))
		s.Do(0, "init")
		p := s.Run()
		write(s, "invoice", "i1", "i2")
		write(s, "refund", "r1")
		write(s, "salary", "s1")
		write(s, "order.secret", "s2")
		write(s, "order", "a1")
		d.Expect("a1")
		s.AwaitDo(0, "status", "5 events", "* (all except allowed_topics), *.secret")

		d.Use(allowing("$NAME.order*, $NAME.invoice, $NAME.refund"))
		p.Reload("applied")
		p.AwaitState("streaming")
		pruneUntil(s, "i1 i2 r1")
		const replay = "replay --from-table --in-place "
		s.Do(0, replay+"--dry-run")
		s.Do(0, replay+"--id "+d.IDOf("i1"))
		advice(s, s.Name, 3)
		s.Do(0, replay+"--topic *.invoice")
		pruneUntil(s, "r1")
		s.Do(0, advice(s, s.Name, 1)[1])
		pruneUntil(s, "")
		if got := len(d.Broker.Messages()); got != 4 {
			s.T.Errorf("got %d events, want a1, i1, i1 and i2", got)
		}

		// A topic that had no rows yet needs no step.
		d.Use(allowing("$NAME.order*, $NAME.parcel"))
		p.Reload("applied")
		p.AwaitState("streaming")
		write(s, "parcel", "p1")
		expectNoAdvice(s, s.Name)
		s.AwaitQuery("2", "SELECT count(*) FROM walferry_state.checkpoints WHERE key LIKE '%/ignored/%'")
	})
}

// The pattern stays, and neither the topics nor the transaction IDs of the rows do.
func TestIgnoredRowsAreKnownAfterANewTopicAndARewrite(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	shop, _ := newHook(s, "shop", site.WAL)
	shop.keys = ignoreInvoices
	configure(shop)
	s.Do(0, "init")
	p := s.Run()
	write(s, "invoice", "i1")
	write(s, "order", "a1")
	shop.Expect("a1")
	p.Stop()

	s.Configure("databases: [" + strings.Replace(shop.yaml(), "{aggregatetype}", "{aggregatetype}.{type}", 1) + "]")
	shop.awaitState(s.Run(), "streaming")
	s.Exec("ALTER TABLE outbox ADD COLUMN n serial")
	pruneUntil(s, "i1")
	s.Do(0, advice(s, "shop", 1)[0])
	shop.ExpectIn(s.Name+".invoice.placed", "i1")
	pruneUntil(s, "")
}

func TestIgnoredMessagesAreReportedUntilTheyAreSettled(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	shop, _ := newHook(s, "shop", site.WAL)
	allow := func(topics string) {
		shop.table = "allowed_topics: [$NAME.invoice], "
		shop.keys = onlyAllowed + "retain: {max_age: 1h}, messages: {prefix: outbox, topic: '$NAME.{aggregatetype}', allowed_topics: [" + topics + "]}, "
		configure(shop)
	}
	allow("$NAME.order")
	s.Do(0, "init")
	p := s.Run()
	shop.awaitState(p, "streaming")
	s.Do(0, "checkpoint save start")
	s.Exec(`SELECT pg_logical_emit_message(true, 'outbox', '{"id": "m1", "aggregatetype": "invoice", "aggregateid": "m", "payload": "m1"}')`)
	shop.awaitPassed()

	allow("$NAME.order, $NAME.invoice")
	p.Reload("applied")
	shop.awaitState(p, "streaming")
	s.AwaitDo(0, "status", "logical messages of topics that are "+noLonger)
	s.Do(0, "replay --from start --in-place --topic *.invoice")
	shop.ExpectIn(s.Name+".invoice", "m1")
	s.Do(0, advice(s, "shop", 0)[0])
	expectNoAdvice(s, "shop")
}

func TestMistakesInTopicsAreReported(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	shop, endpoint := newHook(s, "shop", site.WAL)
	twin := newEntry(s, "twin", site.WAL, endpoint)
	twin.keys = "ignore: {topics: ['$NAME.hr.>']}, "
	configure(shop, twin)
	s.Do(0, "config validate", "matches only itself", "arrive twice")
	s.Do(0, "init", "arrive twice")
	p := s.Run()
	shop.awaitState(p, "streaming")
	twin.awaitState(p, "streaming")
	s.Do(0, "doctor", "ignored topics", "matches only itself", "arrive twice")
}

func TestIgnoredRowsStayAfterTheTopicGetsAnotherColumn(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	shop, _ := newHook(s, "shop", site.WAL)
	shop.keys = ignoreInvoices
	configure(shop)
	s.Do(0, "init")
	p := s.Run()
	write(s, "invoice", "i1")
	shop.awaitPassed()
	p.Stop()

	shop.table = "columns: {aggregatetype: type}, "
	configure(shop)
	shop.awaitState(s.Run(), "streaming")
	s.Do(0, "prune --keep 1ms", "deleted 0 rows")
	s.Do(0, advice(s, "shop", 1)[0])
	shop.ExpectIn(s.Name+".placed", "i1")
}
