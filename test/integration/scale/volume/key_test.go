package volume

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestAKeyIsFoundByItsIndex(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		kind, keys string
		indexed    bool
	}{{"text", "", true}, {"bigint", "", true}, {"bytea", "bytea_key: bytes", true}, {"json", "", false}} {
		t.Run(c.kind, func(t *testing.T) {
			s := newShop(t, brokers.JetStream)
			s.Exec(strings.Replace(shopTable, "aggregateid text", "aggregateid "+c.kind, 1))
			s.SetUp(site.Keys{Table: c.keys})
			s.Exec("INSERT INTO outbox (aggregateid, payload) SELECT i::text::" + c.kind + ", to_json('e' || i) FROM generate_series(1, 5000) i")
			if c.indexed {
				s.Exec("CREATE INDEX ON outbox (aggregateid); ANALYZE outbox")
			}
			id := s.IDOf("e42")
			got := costOf(s.Site, func() {
				s.Do(0, "replay --from-table --to stdout --key 42", id)
				s.Do(0, "find --key 42", id)
			})
			if c.indexed && got.rows > 100 {
				t.Errorf("Postgres read %d rows for a key that has one", got.rows)
			}
		})
	}
}
