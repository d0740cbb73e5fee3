package setup

import (
	"fmt"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// publicationSQL returns the statement that creates an insert-only publication for the tables. Rows of a partitioned table are published
// under the root table's name.
func publicationSQL(name string, tables []replication.Table) string {
	sql := "CREATE PUBLICATION " + pg.QuoteIdentifier(name)
	if len(tables) > 0 {
		sql += " FOR TABLE " + list(tables)
	}
	return sql + " WITH (publish = 'insert', publish_via_partition_root = true)"
}

func addSQL(publication string, t replication.Table) string {
	return fmt.Sprintf("ALTER PUBLICATION %s ADD TABLE %s", pg.QuoteIdentifier(publication), t)
}

func list(tables []replication.Table) string {
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.String()
	}
	return strings.Join(names, ", ")
}

// lockSQL returns SQL, for use in a transaction, that locks the tables against writes. It times out after a second, because new writers wait too.
//
// A walsender filters each row by the catalog as it was when the row was written. So it omits rows written before their table joined the
// publication, even if they commit later. Minor releases before May 2025 (14.18, 15.13, 16.9, 17.5) then also omit every later row of
// that table, until the walsender exits.
func lockSQL(tables []replication.Table) string {
	return "SET LOCAL lock_timeout = '1s'; LOCK TABLE " + list(tables) + " IN SHARE ROW EXCLUSIVE MODE"
}

// lockPause is the delay between attempts to lock the outbox tables. It lets the writers that the last attempt blocked proceed.
const lockPause = 2 * time.Second
