package scenarios

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// useRole makes the configuration name a role of walferry's own. The test itself stays the administrator.
func (c *cell) useRole(more ...site.Keys) {
	admin := c.DSN
	c.DSN = c.DSNOf(c.Name)
	c.Use(more...)
	c.DSN = admin
}

// The role that init makes is enough for an emergency, and a dry run fails where the real one would.
func ownRole(c *cell) {
	keys := retaining
	if c.Source.Polls {
		keys = site.Keys{}
	}
	c.useRole(keys)
	result[any](c, 0, "init --admin-dsn "+c.DSN, `"ok": true`)
	c.Broker.Listen()
	bridge := c.Run()
	c.Write("a1")
	c.awaitDelivered("a1")
	c.Do(1, "prune --keep 1ms --dry-run", "permission denied", "--admin-dsn")
	result[any](c, 0, "prune --keep 1ms --dry-run --admin-dsn "+c.DSN, `"deleted_rows"`)
	if c.readable {
		c.Do(0, "reconcile --repair")
	}
	bridge.Stop()
	c.Write("b1")
	c.Do(0, "find "+c.IDOf("b1"), ": waiting")
	c.Do(0, "replay --from-table --in-place --dry-run", "would replay 2 rows")
	c.Expect("a1")
	if c.Source.Polls {
		c.Exec("ALTER ROLE " + c.Name + " REPLICATION")
		c.Do(1, "switch-to-wal --dry-run", "only the owner")
		c.Exec("ALTER ROLE " + c.Name + " NOREPLICATION")
		c.Do(0, "switch-to-wal --dry-run --admin-dsn "+c.DSN)
		c.AwaitQuery("0", "SELECT count(*) + (SELECT rolreplication::int FROM pg_roles WHERE rolname = $1) FROM pg_publication", c.Name)
		return
	}

	c.dropSlots()
	result[any](c, 0, "recover --dry-run", `"published_rows": 0`)
	said := c.Do(0, "recover", "created slot "+c.Name+"_retain")
	if strings.Index(said, ": published ") > strings.Index(said, "cannot publish deleted rows") {
		c.T.Errorf("the caveats precede the result:\n%s", said)
	}
	c.stream()
	c.awaitDelivered("b1")
	c.Do(0, "replay window")
}

func TestFindNamesAHaltWithoutReadingTheTable(t *testing.T) {
	inEachCell(t, func(c *cell) {
		c.open()
		c.useRole(small)
		c.Do(0, "init --admin-dsn "+c.DSN)
		c.Write("a1!", "b1")
		c.Do(65, "run --exit-on-poison")
		c.Exec("REVOKE SELECT ON outbox FROM " + c.Name)
		c.Do(1, "find "+c.IDOf("b1"), "GRANT SELECT", "it may be waiting, because the bridge has halted")
	})
}

// newWALConfig writes what `config new` does, for a file as the broker.
func newWALConfig(c *cell) {
	c.open()
	text := c.Do(0, "config new --sink kafka -c - --dsn "+c.DSN+" --topic "+c.Name+".{aggregatetype}")
	text, _, _ = strings.Cut(strings.Replace(text, "slot: walferry_", "slot: ", 1), "kafka:")
	keys := c.Broker.Keys()
	c.Configure(text + "sink: {" + keys.Sink + "}\n" + keys.Top)
}

func TestANewTableHasAnOrder(t *testing.T) {
	t.Parallel()
	inCell(t, site.WAL, toFile, func(c *cell) {
		newWALConfig(c)
		const unlimited = "max_slot_wal_keep_size is unlimited"
		if said := c.Do(0, "init --json", "note: "+unlimited) + c.Do(0, "doctor", unlimited); strings.Contains(said, "no column gives the order") {
			c.T.Errorf("the new table has no order:\n%s", said)
		}
		c.dropSlots()
		// The transaction with the lower ID writes last, as after waiting for the lock of its aggregate.
		c.Exec("CREATE ROLE " + c.Name + "; GRANT INSERT ON outbox TO " + c.Name)
		late := c.Connect()
		_, err := late.Exec(c.T.Context(), "BEGIN; SELECT pg_current_xact_id(); SET LOCAL ROLE "+c.Name)
		c.Check(err)
		c.Write("a1")
		_, err = late.Exec(c.T.Context(), `INSERT INTO outbox VALUES (DEFAULT, 'order', 'a', 'placed', '"a2"'); COMMIT`)
		c.Check(err)
		c.Do(0, "recover")
		c.Expect("a1 a2")
	})
}

func TestANewConfigurationFitsAnOldTable(t *testing.T) {
	t.Parallel()
	inCell(t, site.WAL, toFile, func(c *cell) {
		c.Exec("CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL, payload json)")
		newWALConfig(c)
		c.Do(0, "init --json", "note: no column gives the order of the rows in public.outbox")
		c.Do(0, "doctor", "no column gives the order", "order_column", "ADD COLUMN walferry_order")
		c.dropSlots()
		c.insert("outbox", uuid(1), "order", "a1")
		c.Do(0, "recover --json", "by transaction ID")
		c.Do(0, "replay --key a --in-place")
		c.Expect("a1 a1")
	})
}
