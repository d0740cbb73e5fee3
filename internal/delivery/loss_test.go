package delivery

import (
	"cmp"
	"testing"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// The table was once called staged.outbox, and so was a table that is dropped.
const namesOfTables = `{"version": 1, "system_id": "7", "tables": [
	{"oid": 2, "names": ["dropped.outbox"]}, {"oid": 3, "names": ["staged.outbox"]},
	{"oid": 1, "names": ["staged.outbox", "former.outbox", "public.outbox"], "present": true}]}`

// Unless a case says otherwise, public.legacy is deleted, and transaction 400 has written a row for public.order.
func TestWhichRowsADeletedTopicCastsDoubtOn(t *testing.T) {
	const outbox = "public.outbox"
	for name, c := range map[string]struct {
		lost, kind string
		xid        uint64
		class      byte
		period     audit.PeriodState
		recorded   configchange.Routing
		noted      string
		settled    *Settlement
		updated    bool
		altered    uint64
		stays      bool
		wholeTable bool // no row of the table is in doubt
	}{
		"of another topic":                    {},
		"of the deleted topic":                {kind: "legacy", stays: true},
		"verified, of the deleted topic":      {kind: "legacy", period: audit.Verified, stays: true},
		"without a legal topic":               {kind: `\x61`, stays: true},
		"marked by another relay":             {class: table.ClassEarlier, stays: true},
		"from before an edit":                 {recorded: configchange.Routing{Since: 401}, stays: true},
		"first after an edit":                 {recorded: configchange.Routing{Since: 400}},
		"renumbered after an edit":            {recorded: configchange.Routing{Since: 300}, updated: true, period: audit.Verified, stays: true},
		"wrapped after an edit":               {recorded: configchange.Routing{Since: 401}, xid: xidsPerEpoch + 400, stays: true},
		"wrapped without an edit":             {xid: xidsPerEpoch + 400},
		"updated":                             {updated: true, stays: true},
		"changed":                             {updated: true, period: audit.Changed, stays: true},
		"verified in spite of updates":        {updated: true, period: audit.Verified},
		"verified after a repair":             {updated: true, period: audit.Verified, settled: &Settlement{Checked: 450, Owed: map[string]ranges{outbox: nil}}, stays: true},
		"the statistics were reset":           {recorded: configchange.Routing{Counting: 1}, stays: true},
		"its column was altered":              {altered: 420, stays: true},
		"a topic that nothing explains":       {lost: "other.order", stays: true},
		"the topic of a dropped table":        {lost: "dropped.order", updated: true, wholeTable: true},
		"its topic under a former name":       {lost: "former.order", stays: true},
		"another topic of a former name":      {lost: "former.legacy"},
		"a name that a dropped table had too": {lost: "staged.order", stays: true},
		"a command with another routing":      {noted: "other", stays: true},
		"a leader with another routing":       {recorded: configchange.Routing{Hash: "other"}, noted: "other", stays: true},
		"an earlier release has led":          {recorded: configchange.Routing{Lineage: "dropped"}, stays: true},
		"owed beside an open transaction": {
			settled: &Settlement{Checked: 300, Lost: []broker.Identity{orders}, Owed: map[string]ranges{outbox: {400, 401}}},
			period:  audit.Verified, stays: true,
		},
	} {
		d := newDesk(t, "topic: '{table.schema}.{aggregatetype}'")
		key := d.DB.CheckpointKey()
		lost := broker.Identity{Name: cmp.Or(c.lost, "public.legacy"), ID: "first"}
		c.recorded.Hash = cmp.Or(c.recorded.Hash, routingHash(d.DB))
		noteKey, noted := topicNote(key, lost, cmp.Or(c.noted, routingHash(d.DB)))
		d.put(state.Values{
			noteKey:                      noted,
			state.SourcesKey.Of(key):     []byte(namesOfTables),
			state.DestinationKey.Of(key): configchange.Record{Version: 1, Routing: c.recorded}.Encode("7"),
		})
		b := &Evidence{streak: d.streak(), lost: []broker.Identity{lost}}
		if c.settled != nil {
			b.streak.Settle(c.settled)
		}
		b.loss, _ = explainLoss(d.DB, b.streak, b.lost)
		b.lossDetected = b.loss == nil
		if b.loss != nil {
			now := []catalogRow{{Table: outbox, Root: 1, OID: 1, Original: true, Updated: c.updated, Next: 500}}
			b.loss.setParts(b.streak, now, map[uint32]uint64{1: c.altered})
		}
		facts, err := b.FactsOfHeader(RowHeader{
			Table: outbox, Relation: 1, XID: cmp.Or(c.xid, 400), Class: cmp.Or(c.class, table.ClassDelivered),
			TopicValues: [][]byte{[]byte(cmp.Or(c.kind, "order"))},
		}, c.period)
		d.must(err)
		wantSent := c.stays && c.class == 0
		if decision := Decide(facts); (decision != Done) != c.stays || facts.MayBeMissing() != wantSent {
			t.Errorf("%s: got the decision %s and a repair %t, want it to stay: %t", name, decision, facts.MayBeMissing(), c.stays)
		}
		reported := b.Doubts(outbox) && b.WorstFacts(outbox, audit.Verified).MayBeMissing() && b.WhyLost() != ""
		if reported == c.wholeTable {
			t.Errorf("%s: the table reports no loss: got %t, want %t", name, !reported, c.wholeTable)
		}
	}
}
