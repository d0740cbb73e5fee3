//go:build speed

package bounds

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/prepared"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/replication"
)

// TestCostOfTheWatch measures the leader's check of the publication. Its first plans are made for one table, and the
// catalog is never analyzed.
func TestCostOfTheWatch(t *testing.T) {
	s := site.On(t, site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"autovacuum": "off"}}))
	s.Exec("CREATE PUBLICATION p")
	unprepared, err := pg.To(s.Connect().Config()).Connect(t.Context(), pg.Session)
	s.Check(err)
	own, err := pg.To(s.Connect().Config()).Connect(t.Context(), pg.Session)
	s.Check(err)
	prepared.Enable(t.Context(), own, nil)
	samples := site.Samples{}
	created := 0
	for _, tables := range []int{1, 5000} {
		s.Exec(fmt.Sprintf(`DO $$ BEGIN FOR i IN %d..%d LOOP
			EXECUTE format('CREATE SCHEMA s%%s; CREATE TABLE s%%1$s.outbox (id int); ALTER PUBLICATION p ADD TABLE s%%1$s.outbox', i); COMMIT;
			END LOOP; END $$`, created+1, tables))
		created = tables
		millis := func(conn *pgx.Conn) float64 {
			began := time.Now()
			found, err := replication.CheckPublication(t.Context(), conn, "p", []replication.Table{{Schema: "s*", Name: "outbox"}})
			s.Check(err)
			if len(found.Matches) != tables {
				t.Fatalf("got %d tables, want %d", len(found.Matches), tables)
			}
			return time.Since(began).Seconds() * 1000
		}
		for range 3 {
			samples.Add(fmt.Sprint(tables, " tables, prepared, ms"), millis(own))
			samples.Add(fmt.Sprint(tables, " tables, unprepared, ms"), millis(unprepared))
		}
	}
	samples.Log(t)
}
