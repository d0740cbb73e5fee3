package several

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

const inTwoSteps = "first change only billing"

// rowless is a way to write invoices that leaves no rows.
type rowless struct {
	keys  string
	write func(s *site.Site, text string)
}

var (
	asMessage = rowless{
		keys: "messages: {prefix: outbox, topic: '$NAME.{aggregatetype}'}, ",
		write: func(s *site.Site, text string) {
			s.Exec(`SELECT pg_logical_emit_message(true, 'outbox',
				json_build_object('id', $1::text, 'aggregatetype', 'invoice', 'aggregateid', 'i', 'payload', $1::text)::text)`, text)
		},
	}
	asDeletedRow = rowless{write: func(s *site.Site, text string) {
		write(s, "invoice", text)
		s.Exec("DELETE FROM outbox")
		s.AwaitQuery("1", "SELECT count(*) FROM pg_stat_user_tables WHERE relname = 'outbox' AND n_tup_del > 0 AND n_live_tup = 0")
	}}
)

func TestATopicWithoutRowsMovesInTwoSteps(t *testing.T) {
	t.Parallel()
	for name, events := range map[string]rowless{"messages": asMessage, "deleted rows": asDeletedRow} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			shop, _ := newHook(s, "shop", site.WAL)
			billing, _ := newHook(s, "billing", site.WAL)
			ignore := func(inShop, inBilling string) {
				shop.keys = events.keys + inShop
				billing.keys = events.keys + inBilling
				configure(shop, billing)
			}
			ignore("", ignoreInvoices)
			s.Do(0, "init")
			p := s.Run()
			shop.awaitState(p, "streaming")
			s.Do(0, "pause --database shop")
			events.write(s, "i1")
			billing.awaitPassed()

			ignore(ignoreInvoices, "")
			p.Reload("failed")
			p.Stop()
			s.Do(1, "run", inTwoSteps)
			s.Do(1, "run", inTwoSteps) // the first one has stored nothing

			ignore("", "")
			p = s.Run()
			s.Do(0, "resume --database shop")
			shop.ExpectIn(s.Name+".invoice", "i1")
			billing.awaitState(p, "streaming")
			ignore(ignoreInvoices, "")
			p.Reload("applied")
			events.write(s, "i2")
			billing.ExpectIn(s.Name+".invoice", "i2")
		})
	}
}

func TestMessagesDoNotMoveToANewEntryInOneStep(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	shop, _ := newHook(s, "shop", site.WAL)
	billing, _ := newHook(s, "billing", site.WAL)
	shop.keys = asMessage.keys
	billing.keys = asMessage.keys
	configure(shop)
	s.Do(0, "init")
	shop.awaitState(s.Run(), "streaming")

	shop.keys += ignoreInvoices
	configure(shop, billing)
	s.Do(1, "init --database billing", inTwoSteps)

	shop.keys = asMessage.keys
	configure(shop, billing)
	s.Do(0, "init")
}

func TestNewEntriesThatShareOutTheirTopicsMoveNothing(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	shop, _ := newHook(s, "shop", site.WAL)
	billing, _ := newHook(s, "billing", site.WAL)
	shop.keys = asMessage.keys + ignoreInvoices
	billing.keys = asMessage.keys
	configure(shop, billing)
	s.Do(0, "init")
	s.Run()
	asMessage.write(s, "i1")
	billing.ExpectIn(s.Name+".invoice", "i1")
}

func TestATopicThatMovesBetweenTwoFilesKeepsItsRows(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	shop, _ := newHook(s, "shop", site.WAL)
	billing, _ := newHook(s, "billing", site.WAL)
	runAlone := func(e *entry, keys string) *site.Process {
		e.keys = keys
		configure(e)
		p := s.Run()
		e.awaitPassed()
		return p
	}
	billing.keys = ignoreInvoices
	for _, e := range []*entry{shop, billing} {
		configure(e)
		s.Do(0, "init")
	}
	write(s, "invoice", "i1", "i2")
	p := runAlone(billing, ignoreInvoices)
	s.AwaitQuery("1", `SELECT count(*) FROM walferry_readers.tables
		WHERE reader LIKE '%billing' AND held = '{}' AND passed > (SELECT max(xmin::text::bigint) FROM outbox)`)
	p.Stop()

	runAlone(billing, "")
	runAlone(shop, ignoreInvoices)
	s.Do(0, "prune --keep 1ms", "deleted 0 rows")
	configure(billing)
	s.Do(0, advice(s, "billing", 2)[0])
	billing.ExpectIn(s.Name+".invoice", "i1 i2")
}
