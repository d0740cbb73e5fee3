package scenarios

import "github.com/walferry/walferry/internal/testkit/site"

// An upsert replaces the delivered row a1 by a2, which no source sends.
func audit(c *cell) {
	c.SetUp(ordered, small, letters, site.Keys{Database: "audit: true", Table: "time_column: at"})
	c.Exec("ALTER TABLE outbox ALTER at SET DEFAULT '2020-01-01 10:30Z'")
	bridge := c.stream()
	c.Write("a1", "b1!")
	c.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload, at) VALUES ('order', 'c', 'placed', '\"c1\"', '2020-01-02Z')")
	c.AwaitDo(0, "audit", "verified up to", "(3 rows)\n")

	c.Exec(`UPDATE outbox SET id = gen_random_uuid(), payload = '"a2"' WHERE id = $1`, c.IDOf("a1"))
	const alarm = "table public.outbox has at least 1 unsent row from 2020-01-01 10:30 to 2020-01-01 10:31 UTC"
	c.Do(exitDefects, "audit", alarm, "`walferry repair`")
	c.pruneUntil("a2 b1!")

	if c.oneWriter {
		c.Do(exitDefects, "audit --repair", "stop `walferry run`")
		bridge.Stop()
	}
	c.Do(0, "repair --yes", "1 row will be published", "published 1 row")
	c.Expect("a1 c1 a2")
	if c.oneWriter {
		c.stream()
	} else {
		c.Do(0, "audit", "(2 rows)\n")
	}
	c.pruneUntil("b1!")
}
