package compat

import (
	"strconv"
	"testing"
)

// newBillingWorld has the tables of testdata/billing, and sends large events as claim checks.
func newBillingWorld(t *testing.T) *world {
	w := newWorld(t)
	w.outbox = "on_poison_kind: {too_large: claim_check}"
	w.createBillingTables()
	return w
}

// insertSerialEvents commits a plain event, one that is too large for a record, and a third one
// with this total.
func (w *world) insertSerialEvents(total int) {
	w.Helper()
	w.exec(`insert into outbox values
		(1, 'order', 'a', 'Placed', '{"total": 1}'),
		(2, 'order', 'b', 'Placed', to_jsonb(repeat('x', 1100))),
		(3, 'order', 'c', 'Placed', jsonb_build_object('total', $1::int))`, total)
}

// bill lets v publish the outbox rows, and pass all of them through its inbox.
func (w *world) bill(v *version) {
	w.Helper()
	w.catchUp(v).exits(0)

	events := strconv.Itoa(len(w.records("events")))
	billing := w.startBilling(v, "a")
	billing.await(events+" deliveries", func() bool {
		return w.text("select count(distinct id)::text from deliveries") == events
	})
	billing.Kill()
}

// Each ID is in the recorded inbox, so only the recorded hashes tell the duplicates 1 and 2 from
// another event with the ID 3. Today's bridge publishes the rows anew, as in a repair, so its
// records must give the same hashes too.
func TestRecordedInboxTellsSerialIDsApart(t *testing.T) {
	eachOf(t, since(eleventh), func(t *testing.T, old *version) {
		tables := recordingOf(t, old, "inbox", func() map[string][]string {
			w := newBillingWorld(t)
			w.ok(old, "init")
			w.insertSerialEvents(3)
			w.bill(old)
			return w.dumpTables("inbox")
		})

		w := newBillingWorld(t)
		w.restoreTables(tables)
		w.ok(today, "init")
		w.insertSerialEvents(300)
		w.bill(today)

		got := w.text("select coalesce(string_agg(id, ' ' order by id), '') from invoices")
		if want := "3"; got != want {
			t.Errorf("got invoices for the events %q, want %q", got, want)
		}
	})
}
