//go:build interop

package formats

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// readerTools returns a folder of the readers that `make interop-tools` installs.
func readerTools(t *testing.T, folder string) string {
	t.Helper()
	root := repo.Path(".cache/readers/")
	if _, err := os.Stat(root + "installed"); err != nil {
		t.Fatalf("%v: run `make interop-tools`", err)
	}
	return root + folder
}

// readersPage returns the page of the manual whose advice the tests follow.
func readersPage(s *site.Site) string {
	s.T.Helper()
	page, err := os.ReadFile(repo.Path("docs/reference/readers.md"))
	s.Check(err)
	return string(page)
}

func orderTopic(s *site.Site) string { return s.Name + ".order" }

// generatedSite returns an initialized deployment whose file comes from `config new`.
func generatedSite(t *testing.T) *site.Site {
	t.Helper()
	s := site.New(t)
	s.Start("config", "new", "--name", s.Name, "--dsn", s.DSN, "--brokers", site.Kafka(t)[0], "--topic", orderTopic(s)).Exit(0)
	s.Do(0, "init")
	return s
}

// smallestSite returns an initialized deployment whose file has only the required keys.
func smallestSite(t *testing.T) *site.Site {
	t.Helper()
	s := site.New(t)
	s.Configure("databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox, topic: $NAME.order}]}]\n" +
		"kafka: {brokers: '" + site.Kafka(t)[0] + "'}")
	s.Do(0, "init")
	return s
}

// importedSite returns an initialized deployment whose file comes from a connector without compression.type.
func importedSite(t *testing.T) *site.Site {
	t.Helper()
	s := site.New(t)
	s.Exec(world.OutboxTable)
	db := s.Connect().Config()
	connector := strings.Join([]string{
		"connector.class=io.debezium.connector.postgresql.PostgresConnector",
		"database.hostname=" + db.Host,
		fmt.Sprint("database.port=", db.Port),
		"database.user=" + db.User,
		"database.password=" + db.Password,
		"database.dbname=" + s.Name,
		"slot.name=" + s.Name,
		"plugin.name=pgoutput",
		"snapshot.mode=no_data",
		"topic.prefix=shop",
		"table.include.list=public.outbox",
		"transforms=outbox",
		"transforms.outbox.type=io.debezium.transforms.outbox.EventRouter",
		"transforms.outbox.route.topic.replacement=" + s.Name + ".${routedByValue}",
		"key.converter=org.apache.kafka.connect.storage.StringConverter",
		"value.converter=org.apache.kafka.connect.storage.StringConverter",
	}, "\n")
	path := filepath.Join(s.Dir, "connector.properties")
	s.Check(os.WriteFile(path, []byte(connector), 0o600))
	s.Start("config", "from-debezium", path, "--brokers", site.Kafka(t)[0]).Exit(0)
	s.Do(0, "init")
	return s
}

// publishOrders inserts n compressible events with one key, runs walferry until they are published, and returns their
// IDs in order.
func publishOrders(s *site.Site, n int) []string {
	s.T.Helper()
	ids := insertOrders(s, n)
	s.Run("--admin-listen", world.FreeAddr(s.T), "--until-lsn", s.Query("SELECT pg_current_wal_lsn()")).Exit(0)
	return ids
}

func insertOrders(s *site.Site, n int) []string {
	s.T.Helper()
	const insert = `WITH inserted AS (
		INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'order', '42', 'OrderPlaced', jsonb_build_object('total', 99, 'note', repeat('fragile ', 50))
		FROM generate_series(1, $1::int) RETURNING id
	) SELECT array_agg(id::text) FROM inserted`
	var ids []string
	s.Check(s.Connect().QueryRow(s.T.Context(), insert, n).Scan(&ids))
	return ids
}
