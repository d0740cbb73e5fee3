package edits

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

var inBody = site.Keys{Table: "columns: {payload: body}"}

const goingBack = "only if the services fill that column"

func writeBody(d *site.Deployment, text string) {
	d.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, body) VALUES ('order', $1, 'Placed', $2)", text[:1], `"`+text+`"`)
}

func TestPayloadColumnChangesRightAfterItsLastRow(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		d.Exec("ALTER TABLE outbox ADD body json")
		bridge := d.Run()
		bridge.AwaitState("streaming")
		d.Write("a2")
		d.Expect("a1 a2")
		bridge.Stop()
		writeBody(d, "a3")
		d.Use(inBody)
		d.Run().AwaitState("streaming")
		d.Expect("a1 a2 a3")
	})
}

func TestPayloadColumnChangesWhileTheSlotHasARow(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Exec("ALTER TABLE outbox ADD body json")
		d.Write("a2")
		writeBody(d, "b1")
		d.Use(inBody)
		expectPreview(d, "", "is poison", goingBack)
		bridge := d.Run()
		bridge.AwaitOutput("insert the event again")
		id := d.IDOf("a2")
		d.AwaitDo(0, "dlq add "+id)
		d.Expect("a1 b1")
		d.CaughtUp()
		d.Do(1, "dlq retry") // it would be a tombstone
		writeBody(d, "a2")
		d.Do(0, "dlq discard "+id)
		d.Expect("a1 a2 b1")
	})
}

// The services still fill only the former column. After a dead letter for a2, a3 would be published as a tombstone.
func TestPayloadColumnHaltsInSpiteOfThePolicy(t *testing.T) {
	each(t, "wal-webhook", func(d *site.Deployment) {
		d.Exec("ALTER TABLE outbox ADD body json")
		d.Write("a2")
		d.Use(inBody, site.Keys{Table: "on_poison: dead_letter"})
		bridge := d.Run()
		bridge.AwaitOutput("insert the event again")
		d.Write("a3")
		d.Use()
		bridge.Reload("applied")
		d.Expect("a1 a2 a3")
	})
}

func TestPayloadColumnIsRefusedForRowsFromTheTable(t *testing.T) {
	each(t, "wal-webhook poll-webhook", func(d *site.Deployment) {
		d.Exec("DELETE FROM outbox; ALTER TABLE outbox ADD body json")
		d.Write("a2")
		writeBody(d, "b1")
		d.Use(inBody)
		var flags []string
		if !d.Source.Polls {
			dropSlot(d)
			d.Do(1, "repair --yes --backfill", "copy their payloads")
			d.Do(1, "recover", "copy their payloads")
			flags = []string{"--recover"}
		}
		d.Run(flags...).Exit(1, "copy their payloads", goingBack)
		d.Exec("UPDATE outbox SET body = payload WHERE body IS NULL")
		d.Run(flags...).AwaitState("streaming")
		d.Expect("a1 a2 b1")
	})
}
