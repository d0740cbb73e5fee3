//go:build faults

package audit

import (
	"fmt"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Each table has rows of more hours than it may have periods. JetStream refuses a value above 1 MiB.
func TestThousandsOfTables(t *testing.T) {
	const tables, rows = 5000, 6
	s := newShop(site.On(t, site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"max_locks_per_transaction": "512"}})), site.WAL)
	forEach := func(statement string) {
		s.Exec(fmt.Sprintf("DO $$BEGIN FOR i IN 1..%d LOOP EXECUTE format($f$%s$f$, i); COMMIT; END LOOP; END$$", tables, statement))
	}
	forEach("CREATE TABLE outbox_%s (id int, aggregatetype char DEFAULT 'o', aggregateid int DEFAULT 1, payload int, at timestamptz)")
	s.Exec("CREATE PUBLICATION p FOR ALL TABLES WITH (publish = 'insert')")
	s.Configure(fmt.Sprintf("databases: [{name: $NAME, dsn: '$DSN', %s, audit: true, outbox: [{table: 'outbox_*', time_column: at}]}]\nsink: {%s}",
		s.Source.Keys.Database, s.Broker.Keys().Sink))
	s.Do(0, "init")
	forEach(fmt.Sprintf("INSERT INTO outbox_%%s (id, aggregateid, at) SELECT n, %%1$s, %s + random() * interval '7000 years' FROM generate_series(1, %d) n", hour(0), rows))
	s.stream()
	s.awaitBridge()
	began := time.Now()
	s.expect(verdict{Verified: tables * rows})
	t.Logf("the audit took %s; the bridge has %s bytes in memory", time.Since(began), s.bridge.Metric("process_resident_memory_bytes"))
	s.Exec("UPDATE outbox_4321 SET id = 99 WHERE id = 1")
	s.Do(exitUnsent, "audit", "table public.outbox_4321 has at least 1 unsent row")
}
