package edits

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// withPartner sets up two entries that name and ignore their topics differently, on a table that keeps no rows. Both have published a1.
func withPartner(t *testing.T, partnerKeys string) (d, partner *site.Deployment) {
	s := site.New(t)
	d = &site.Deployment{Site: s, Broker: brokers.Webhook(s)}
	partner = &site.Deployment{Site: s, Broker: brokers.Webhook(s)}
	d.Configure(fmt.Sprintf(`databases:
- {name: shop, dsn: '$DSN', slot: $NAME, publication: p, sink: {%s},
   outbox: [{table: outbox, topic: '$NAME.{aggregatetype}'}], ignore: {topics: [$NAME.audit]}}
- {name: partner, dsn: '$DSN', slot: $NAME_partner, publication: p, sink: {%s},
   outbox: [{table: outbox, topic: 'partner.{aggregatetype}'%s}`, d.Broker.Keys().Sink, partner.Broker.Keys().Sink, partnerKeys))
	d.Do(0, "init")
	bridge := d.Run()
	d.Write("a1")
	d.Expect("a1")
	partner.ExpectIn("partner.order", "a1")
	bridge.Stop()
	d.Write("a2")
	d.Exec("DELETE FROM outbox")
	d.AwaitQuery("1", "SELECT count(*) FROM pg_stat_user_tables WHERE relname = 'outbox' AND n_tup_del > 0 AND n_live_tup = 0")
	return d, partner
}

const ignoresInvoices = "}], ignore: {topics: [partner.invoice]}"

func TestLegitimateRenameOfTheColumnOfTheTopics(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]string{"ignored": ignoresInvoices, "allowed": ", allowed_topics: [partner.order]}], ignore: {topics: ['*']}"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, partner := withPartner(t, keys)
			d.Exec("ALTER TABLE outbox RENAME aggregatetype TO kind")
			file := edited(d, "table: outbox", "table: outbox, columns: {aggregatetype: kind}")
			expectPreview(d, file, "its waiting events are lost")
			d.Run(strings.Fields(file)...).AwaitState("streaming")
			d.Expect("a1 a2")
			partner.ExpectIn("partner.order", "a1 a2")
		})
	}
}

// With different templates, nothing shows that the two patterns mean different events.
func TestLegitimateEditsOfTwoEntriesNeedTwoSteps(t *testing.T) {
	t.Parallel()
	d, partner := withPartner(t, ignoresInvoices)
	both := []string{"partner.invoice", "", ".audit", ".audit, " + d.Name + ".noise"}
	d.Do(1, "run"+edited(d, both...), "first change only partner")
	bridge := d.Run(strings.Fields(edited(d, both[:2]...))...)
	d.Expect("a1 a2")
	partner.ExpectIn("partner.order", "a1 a2")
	edited(d, both...)
	bridge.Reload("applied")
}
