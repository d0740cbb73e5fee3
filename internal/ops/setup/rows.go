package setup

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// OlderRows describes the outbox tables that already have rows, which a new slot would never send. If the slot exists, it returns
// nothing. It makes no changes, and fails on the same preliminary checks as Run. advice is that of recovery.RelayAdvice.
func OlderRows(ctx context.Context, db database.DB) (found []string, advice string, err error) {
	s := &setup{target: target{DB: db, did: func(string) {}}}
	defer s.close(ctx)
	if err = ops.Steps(ctx, s.connect, s.checkEdit, s.look, s.checkNotPolled); err == nil && s.slot == nil {
		_, tables := s.Tables()
		found, err = s.withRows(ctx, tables)
	}
	if len(found) > 0 {
		advice, err = recovery.RelayAdvice(ctx, s.DB, s.owner)
	}
	return found, advice, s.failure(ctx, err)
}

// noteOldRows tells the user which outbox tables have rows that are too old for the slot to send. It runs after the slot is created,
// because slot creation may wait for transactions that write such rows.
func (s *setup) noteOldRows(ctx context.Context) error {
	tables := s.added
	if s.slot == nil || s.needsCheckpoint {
		tables = s.tables
	}
	found, err := s.withRows(ctx, tables)
	if err != nil || len(found) == 0 {
		return err
	}
	if s.keepsGap(ctx) { // the repair that must precede a start deals with the rows
		return nil
	}
	next := ""
	switch {
	case s.omits && s.firstSlot:
		next = ". They are left out: no repair publishes them, and they are not deleted until `walferry settle --assume-delivered`"
		if s.leftOutRows, err = s.listOlder(ctx); err == nil && !s.leftOutRows.ByContent() {
			next += ". They are known only by their transactions: settle or delete them before you update them, rewrite the table or move the database"
		}
	case s.Store != nil && s.AcceptGap && !s.firstSlot: // another line names the command for an accepted gap
	case s.Store != nil && s.Broker.Traits().OneWriter:
		next = ". To publish them, run the bridge once, stop it, and run `walferry repair`. If consumers do not need them, run `walferry settle --assume-delivered`"
	case s.Store != nil:
		next = ". Once the bridge runs, `walferry repair` publishes them. If consumers do not need them, run `walferry settle --assume-delivered` instead"
	}
	for _, rows := range found {
		s.did("note: " + rows + ". Rows from before the table was published, or from before the slot existed, are never sent" + next)
	}
	return err
}

// keepsGap reports whether the setup keeps a checkpoint that no bridge can continue, and that rules out no row.
func (s *setup) keepsGap(ctx context.Context) bool {
	if s.needsCheckpoint {
		return false
	}
	d, _ := s.Source().Inspect(ctx, s.conn) // `walferry init` reports an error at its end
	return d != nil && d.Continues && d.Unbounded
}

// withRows returns one message for each table that has rows, or that may have rows which the connected role cannot read.
func (s *setup) withRows(ctx context.Context, tables []replication.Table) (found []string, err error) {
	if _, err := s.owner.Exec(ctx, "set lock_timeout = '10s'"); err != nil {
		return nil, fmt.Errorf("set lock_timeout: %w", err)
	}
	defer func() { _, _ = s.owner.Exec(ctx, "set lock_timeout = 0") }() // reset the timeout: creating a slot may need to wait longer for locks
	for _, t := range tables {
		name := t.String()
		ask := func(sql string, args ...any) (yes bool) {
			if err == nil {
				yes, err = s.ask(ctx, "rows of table "+name, "/* walferry:rows */ select "+sql, args...)
			}
			return yes
		}
		existsWith := `exists(select from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = relnamespace where ` + table.Named("$1", "$2") + " and "
		stored := ask(existsWith+"coalesce((select sum(pg_relation_size(relid)) from pg_partition_tree(c.oid)), pg_relation_size(c.oid)) > 0)", t.Schema, t.Name)
		readable := stored && ask(existsWith+"has_schema_privilege(n.oid, 'USAGE') and has_table_privilege(c.oid, 'SELECT') and not row_security_active(c.oid))", t.Schema, t.Name)
		switch {
		case !stored:
		case !readable:
			found = append(found, fmt.Sprintf("%s may have rows, which role %s cannot read", name, s.ownerRole()))
		default:
			var hasRows bool
			err = searchpath.QueryRow(ctx, s.owner, "/* walferry:rows */ select exists(select from "+name+")").Scan(&hasRows)
			if err != nil {
				err = fmt.Errorf("look up rows of table %s: %w", name, err)
			} else if hasRows {
				found = append(found, name+" has rows")
			}
		}
		if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code == pgerrcode.LockNotAvailable {
			return nil, replication.LockedError(ctx, s.owner, name)
		}
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}
