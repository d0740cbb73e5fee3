package mirror

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestUnsentRowsOfAnOriginalTopicAreNoRepeats(t *testing.T) {
	s := site.On(t, site.PostgresOf(t, "18", servers.PostgresOptions{}))
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: brokers.JetStream(s)}
	d.Exec(`CREATE TABLE outbox (id uuid DEFAULT uuidv7(), aggregatetype text, aggregateid text, type text, payload jsonb) PARTITION BY LIST (aggregateid);
		CREATE TABLE a PARTITION OF outbox FOR VALUES IN ('a')`)
	d.SetUp()
	d.Run()
	d.Write("a1")
	d.Expect("a1")
	attach := func(key string) {
		d.Exec("CREATE TABLE " + key + " (LIKE outbox)")
		d.Exec("INSERT INTO "+key+" VALUES (uuidv7(), 'order', $1, 'placed', to_jsonb($1::text))", key)
		d.Exec("ALTER TABLE outbox ATTACH PARTITION " + key + " FOR VALUES IN ('" + key + "')")
	}
	attach("b")
	d.Do(0, "repair --dry-run", "1 row will be published, of which 0 may be repeats")

	// A settlement covers the rows of its time, and no others.
	d.Do(0, "settle --assume-delivered")
	attach("c")
	d.Do(0, "repair --yes")
	d.Expect("a1 c")
}
