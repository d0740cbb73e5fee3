package poison

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

// A key is parked behind an event that is too large. A repair adds rows to it whose transaction IDs do not tell their order.
func TestARetryPlacesLateRowsByTheOrderColumn(t *testing.T) {
	world.Parallel(t)
	const routing = world.Parking + ", order_column: id"
	between := func(change func(*world.Desk)) func(*world.Desk) {
		return func(d *world.Desk) {
			d.LateTenant("2, 'k', 2", "3, 'k', 3")
			d.Write("c", "4, 'k', 4", "9, 'other', 9")
			d.Stream()
			change(d)
			d.Write("c", "5, 'k', 5")
		}
	}
	rewrite := func(d *world.Desk) { d.Exec("ALTER TABLE c.outbox ALTER id TYPE bigint") }
	update := func(d *world.Desk) { d.Postgres().Update("UPDATE c.outbox SET at = at WHERE id = 2") }
	for name, c := range map[string]struct {
		write func(*world.Desk)
		want  string
	}{
		"rewritten": {between(rewrite), "9 BBB 2 3 4 5"},
		"updated":   {between(update), "9 BBB 2 3 4 5"},
		"with a lower transaction ID than an earlier event": {func(d *world.Desk) {
			d.LateTenant("3, 'k', 3")
			d.Write("c", "2, 'k', 2", "4, 'k', 4")
		}, "BBB 2 3 4"},
		"found by two repairs": {func(d *world.Desk) {
			d.LateTenant("3, 'k', 3")
			d.Do(68, "reconcile --repair")
			d.Stop()
			d.Exec("CREATE SCHEMA e; CREATE TABLE e.outbox " + world.DeskTable + "; INSERT INTO e.outbox VALUES (2, 'k', 2); ALTER PUBLICATION walferry ADD TABLE e.outbox")
		}, "BBB 2 3"},
		"in tables with one sequence": {func(d *world.Desk) {
			d.LateTenant("2, 'k', 2")
			d.Write("b", "3, 'k', 3")
			d.Stream()
			rewrite(d)
		}, "BBB 2 3"},
		"but not streamed events": {func(d *world.Desk) {
			d.LateTenant("2, 'k', 2")
			d.Write("c", "4, 'k', 4", "3, 'k', 3")
		}, "BBB 2 4 3"},
		"but not before a late row that is deleted": {func(d *world.Desk) {
			between(update)(d)
			d.Stream()
			d.Do(68, "reconcile --repair")
			d.Exec("DELETE FROM c.outbox WHERE id = 2")
		}, "9 BBB 4 2 3 5"},
	} {
		t.Run(name, func(t *testing.T) {
			d := world.NewDesk(t, routing, world.SmallRecords)
			d.Write("a", "1, 'k', "+world.TooBig)
			d.Stream()
			c.write(d)
			d.Stream()
			d.Do(68, "reconcile --repair")
			d.Configure(routing, "")
			d.Stream()
			d.Do(0, "dlq retry")
			d.MustHave(c.want)
		})
	}
}

func TestARetryPlacesLateRowsByAnInferredColumn(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, world.Parking, world.SmallRecords)
	d.Write("a", "1, 'k', "+world.TooBig)
	d.Stream()
	d.LateTenant("2, 'k', 2", "3, 'k', 3")
	d.Exec("ALTER TABLE c.outbox ADD n serial")
	d.Write("c", "4, 'k', 4")
	d.Postgres().Update("UPDATE c.outbox SET at = at WHERE id = 2")
	d.Stream()
	d.Do(68, "reconcile --repair")
	d.Configure(world.Parking, "")
	d.Stream()
	d.Do(0, "dlq retry")
	d.MustHave("BBB 2 3 4")
}
