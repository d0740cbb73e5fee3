package inbox

import (
	"context"
	"database/sql"
	"fmt"
)

// Check returns why the table cannot be relied on: it is missing, lacks its key or rights, has another key that events would collide in, or
// forgets its rows in a crash. It writes nothing. Call it when the service starts.
func (b Inbox) Check(ctx context.Context, db Querier) error { return b.checkTable(pgxSession(ctx, db)) }

// CheckSQL is [Inbox.Check] for database/sql.
func (b Inbox) CheckSQL(ctx context.Context, db *sql.DB) error {
	return b.checkTable(sqlSession(ctx, db))
}

func (b Inbox) checkTable(s session) error {
	var plan string
	var unlogged, narrow bool
	err := s.query("EXPLAIN "+b.insert(), nil, nil).Scan(&plan)
	if err == nil {
		err = s.query(`SELECT
			EXISTS (SELECT FROM pg_catalog.pg_class WHERE relpersistence <> 'p' AND (oid = t OR oid IN (SELECT relid FROM pg_partition_tree(t)))),
			EXISTS (SELECT FROM pg_catalog.pg_index JOIN pg_catalog.pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
				WHERE indrelid = t AND indisunique AND attname IN ('consumer', 'id') AND (indnkeyatts = 1 OR NOT indimmediate))
			FROM CAST($1::text AS regclass) t`, b.name()).Scan(&unlogged, &narrow)
	}
	switch {
	case err != nil:
		return b.explain("check the table", err)
	case narrow:
		return fmt.Errorf("inbox: check the table: %s", b.needsKey())
	case unlogged:
		return fmt.Errorf("inbox: %s or a partition of it is UNLOGGED, so a crash would forget all events: ALTER TABLE … SET LOGGED", b.name())
	}
	return nil
}

func (b Inbox) needsKey() string {
	return b.name() + " needs PRIMARY KEY (consumer, id), not deferrable, and no other key on these columns: see Inbox.Schema and Inbox.PartitionedSchema"
}
