package audit

import (
	"context"
	"fmt"
)

// If synchronous_standby_names names walferry, the bridge counts the rows of a commit that still waits, and that no query
// sees yet. If they were taken for deleted, they would later look unsent. Only a privileged role can see what a transaction
// waits for, so any writer that lasts may be such a commit.

// A writer is a transaction that may have written to a table or partition.
type writer struct {
	Transaction string
	Relation    uint32
}

// writers returns the writers of the database, or none if the server has no synchronous standby.
func (a *Audit) writers(ctx context.Context) (all []writer, err error) {
	err = a.options.Conn.QueryRow(ctx, `/* walferry:writers */ select json_agg(json_build_object('Transaction', virtualtransaction, 'Relation', relation::bigint))
		from pg_catalog.pg_locks join pg_catalog.pg_database d on d.oid = database
		where current_setting('synchronous_standby_names') <> '' and datname = current_database() and mode = 'RowExclusiveLock' and granted`).Scan(&all)
	if err != nil {
		return nil, fmt.Errorf("look for commits that wait for a standby: %w", err)
	}
	return all, nil
}
