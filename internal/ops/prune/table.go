package prune

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/diagnosis"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

const (
	// stepPages is how many pages one DELETE visits: 2 MiB of the table. Going by physical position needs no index.
	stepPages = 256
	// next is the first transaction ID that the statement does not see.
	next = `(select ` + table.SnapshotXmax + `)`
	// shortWait limits the wait for a table lock. New writers queue up while we wait.
	shortWait = `set local lock_timeout = '100ms'; `
)

// pruned prunes one outbox table, with all of its partitions.
type pruned struct {
	conn       *pgx.Conn
	judge      *judge
	outbox     config.Outbox
	dryRun     bool
	background bool
	audit      *audit.Result // nil without an audit
	name       string        // quoted
	age        database.Age
	confirmed  string // an SQL condition on a row

	others sharing

	deleted, undated int64 // rows
	notDeleted       int64 // rows that a DELETE has chosen and not deleted
	dropped, busy    int   // partitions
	kept             kept
	wasIgnored       delivery.IgnoredEvents // names the topics of such rows
	blockers         []readers.Entry        // those of others that have not released an old row
}

func newTable(conn *pgx.Conn, j *judge, outbox config.Outbox, cutoff time.Time, horizon uint64, dryRun bool) *pruned {
	t := &pruned{conn: conn, judge: j, outbox: outbox, dryRun: dryRun, name: pgx.Identifier(strings.SplitN(outbox.Table, ".", 2)).Sanitize()}
	t.age = database.AgeOf(outbox, cutoff)
	// xmin has no epoch, so its distance from the next ID is known only modulo 2^32. A row may look younger than it is, but never older.
	t.confirmed = fmt.Sprintf(`((%s - xmin::text::bigint) & 4294967295) > %[1]s - %d`, next, horizon)
	return t
}

// leaf is a table that stores rows: the outbox table itself, or one of its partitions.
type leaf struct {
	Name, Parent string // quoted; Parent is empty if it is no partition
	Pages        int64
	Expired      bool   // its range can only hold old rows
	File         uint32 // changes when rows get other places
}

// fromStep returns a FROM clause for the rows of the step that begins at a page.
func (l leaf) fromStep(page int64) string {
	return fmt.Sprintf("from only %s as t where ctid >= '(%d,0)' and ctid < '(%d,0)'", l.Name, page, page+stepPages)
}

func (t *pruned) leaves(ctx context.Context) (leaves []leaf, err error) {
	sql := `/* walferry:leaves */ select c.oid::regclass::text, coalesce(tree.parentrelid::text, ''),
			pg_relation_size(c.oid) / current_setting('block_size')::int,
			case when tree.level > 0 and pg_get_partkeydef(tree.parentrelid) = format('RANGE (%I)', $2::text) then (` + t.age.Expired + `) is true else false end,
			c.relfilenode
		from pg_catalog.pg_class c left join pg_partition_tree($1::regclass) tree on tree.relid = c.oid,
			substring(pg_get_expr(c.relpartbound, c.oid), ' TO \(''(.*)''\)$') as bound
		where c.relkind = 'r' and (tree.isleaf or c.oid = $1::regclass) order by 1`
	err = t.transact(ctx, func(tx pgx.Tx) (err error) {
		rows, _ := tx.Query(ctx, sql, t.name, t.age.Column) // CollectRows returns the error
		leaves, err = pgx.CollectRows(rows, pgx.RowToStructByPos[leaf])
		return err
	})
	return leaves, err
}

func (t *pruned) prune(ctx context.Context) error {
	if err := t.audit.Failure(); err != nil {
		return err
	}
	leaves, err := t.leaves(ctx)
	if err != nil {
		return err
	}
	for _, l := range leaves {
		if err := t.pruneLeaf(ctx, l); err != nil {
			return err
		}
	}
	if t.undated > 0 {
		return hint.Errorf("set outbox.time_column to a column that has the time of each row",
			"%d row{|s} of table %s {was|were} kept, because column %q does not tell {its|their} age: it is NULL, or no UUIDv7", t.undated, t.name, t.age.Column)
	}
	return nil
}

// pruneLeaf drops a partition if all of its rows may go. Otherwise it deletes rows.
//
// DROP TABLE blocks all writers of the parent, so no rows are read under its lock. The partition is first checked and truncated, which
// locks only the partition itself. If TRUNCATE waited for its stronger lock, it could deadlock with an application.
func (t *pruned) pruneLeaf(ctx context.Context, l leaf) error {
	if !l.Expired {
		return t.deleteRows(ctx, l)
	}
	rows, err := t.measure(ctx, l)
	if err != nil {
		return err
	}
	done, err := t.ifRemovable(ctx, l, l.Name+" in share row exclusive mode", "lock table "+l.Name+" nowait; truncate ")
	if done && !t.dryRun {
		t.audit.Subtract(rows)
		if err := t.others.announce(ctx, readers.Removed{Partitions: 1}); err != nil {
			return err
		}
		done, err = t.ifRemovable(ctx, l, "only "+l.Parent+", "+l.Name, "drop table ")
	}
	switch refused, ok := errors.AsType[*pgconn.PgError](err); {
	case done:
		t.dropped++
		return nil
	case ok && refused.Code == replication.LockNotAvailable:
		t.busy++
	case errors.Is(err, errWithdrawn): // deleteRows judges the rows anew
	case err != nil:
		return err
	}
	return t.deleteRows(ctx, l)
}

// ifRemovable takes a lock, and runs a command on the partition if all of its rows are old and settled. A dry run only checks.
func (t *pruned) ifRemovable(ctx context.Context, l leaf, lock, command string) (removable bool, err error) {
	check := func() error {
		sql := fmt.Sprintf(`/* walferry:removable */ select not exists (select from %s where (%s and %s) is not true)`, l.Name, t.age.Old, t.passed(l))
		if err := t.conn.QueryRow(ctx, sql).Scan(&removable); err != nil || !removable {
			return err
		}
		return t.eachRow(ctx, "from only "+l.Name+" as t", func(r *row) error {
			fate, err := t.decide(r)
			removable = removable && fate == delivery.Done
			return err
		})
	}
	if t.dryRun {
		err = t.transact(ctx, func(pgx.Tx) error { return check() })
		if removable && err == nil {
			err = t.checkOwner(ctx, l)
		}
		return removable && err == nil, err
	}
	err = t.transact(ctx, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, shortWait+"lock table "+lock); err != nil {
			return err
		}
		if err := check(); err != nil || !removable {
			return err
		}
		if _, err := tx.Exec(ctx, command+l.Name); err != nil {
			return err
		}
		return t.others.checkReleases(ctx, tx)
	})
	return removable && err == nil, err
}

// checkOwner fails if the role may not drop a partition.
func (t *pruned) checkOwner(ctx context.Context, l leaf) error {
	var may bool
	err := t.conn.QueryRow(ctx, `/* walferry:owner */ select pg_has_role(relowner, 'USAGE') and has_table_privilege($2::text, 'UPDATE, DELETE, TRUNCATE')
		from pg_catalog.pg_class where oid = $1::regclass`, l.Name, l.Parent).Scan(&may)
	if err == nil && !may {
		return hint.Errorf("pass the table's owner with --admin-dsn", "prune table %s: the role may not drop partition %s", t.name, l.Name)
	}
	return err
}

// deleteRows deletes the rows that are old and settled, in one transaction per step. Its lock keeps the rows in their places.
func (t *pruned) deleteRows(ctx context.Context, l leaf) error {
	for page := int64(0); page < l.Pages; page += stepPages {
		began := time.Now()
		deleted, err := t.commitStep(ctx, l, page)
		if err != nil {
			return err
		}
		t.deleted += deleted.Rows
		t.audit.Subtract(deleted)
		if t.background {
			wait.For(ctx, time.Since(began))
		}
	}
	return nil
}

// commitStep runs a step in a transaction, and repeats it if another reader has withdrawn its release meanwhile.
func (t *pruned) commitStep(ctx context.Context, l leaf, page int64) (deleted audit.Removal, err error) {
	kept := t.kept
	undated := t.undated
	notDeleted := t.notDeleted
	for {
		err = t.transact(ctx, func(tx pgx.Tx) (err error) {
			deleted, err = t.step(ctx, l, page)
			if err != nil || deleted.Rows == 0 {
				return err
			}
			return t.others.checkReleases(ctx, tx)
		})
		if !errors.Is(err, errWithdrawn) {
			return deleted, err
		}
		t.kept = kept
		t.undated = undated
		t.notDeleted = notDeleted
	}
}

func (t *pruned) step(ctx context.Context, l leaf, page int64) (deleted audit.Removal, err error) {
	if t.dryRun && page == 0 { // EXPLAIN checks the rights of a statement, and does not run it
		if _, err := t.conn.Exec(ctx, "explain delete from only "+l.Name+" where false"); err != nil {
			return deleted, err
		}
	}
	pages := l.fromStep(page)
	passed := " and " + t.age.Old + " and " + t.passed(l)
	var undated, unconfirmed int64
	err = t.conn.QueryRow(ctx, fmt.Sprintf(`/* walferry:left */ select count(*) filter (where (%s) is not true), count(*) filter (where %s and not %s) %s`,
		t.age.Dated, t.age.Old, t.passed(l), pages)).Scan(&undated, &unconfirmed)
	if err != nil {
		return deleted, err
	}
	t.undated += undated
	t.kept[delivery.IsNotPassed] += unconfirmed
	var places []string
	err = t.eachRow(ctx, pages+passed, func(r *row) error {
		fate, err := t.decide(r)
		if fate == delivery.Done {
			places = append(places, r.ctid)
		} else {
			t.kept[fate]++
		}
		return err
	})
	if err != nil || t.dryRun || len(places) == 0 {
		return audit.Removal{Rows: int64(len(places))}, err
	}
	if err := t.others.announce(ctx, readers.Removed{Rows: int64(len(places))}); err != nil {
		return deleted, err
	}
	// A hidden array makes the planner choose a scan by place. A row that has taken the place of another is not confirmed.
	chosen := `(select '{"` + strings.Join(places, `","`) + `"}'::tid[])::tid[]`
	deleted, err = t.delete(ctx, `/* walferry:prune */ delete from only `+l.Name+` as t where ctid = any(`+chosen+`)`+passed)
	if err == nil {
		t.notDeleted += int64(len(places)) - deleted.Rows
	}
	return deleted, err
}

// explain adds to an error of Postgres what the user can do about it.
func (t *pruned) explain(ctx context.Context, err error) error {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	next := "correct that, and run `walferry prune` again"
	switch refused.Code {
	case "42501": // insufficient privilege
		next = t.missingRight(ctx)
	case "42703", "42883": // undefined column or operator
		next = "outbox.time_column must name a column of type timestamptz, timestamp or date"
	case replication.LockNotAvailable:
		next = "another transaction has held a lock for 10 s: run `walferry prune` again later"
		if t.background {
			next = "walferry has given way to another transaction, and tries again later"
		}
	}
	return hint.Errorf(next, "prune table %s: %v", t.name, replication.Redact(refused))
}

// missingRight says how the role gets access to all rows. Postgres has one code for a missing privilege and for row-level security.
func (t *pruned) missingRight(ctx context.Context) string {
	if advice := t.missingOwnership(ctx); advice != "" {
		return advice
	}
	var role, hidden string
	var forced bool
	err := t.conn.QueryRow(ctx, `/* walferry:hidden */ select current_user::text, c.oid::regclass::text, relforcerowsecurity from pg_catalog.pg_class c
		where (c.oid = $1::regclass or c.oid in (select relid from pg_partition_tree($1::regclass))) and row_security_active(c.oid)
		order by relforcerowsecurity desc limit 1`, t.name).Scan(&role, &hidden, &forced)
	bypass := "ALTER ROLE " + replication.QuoteIdentifier(role) + " BYPASSRLS"
	switch {
	case err != nil && t.background:
		return "GRANT SELECT, DELETE ON " + t.name + " to walferry's role, or let `walferry init --admin-dsn ADMIN_DSN` do that"
	case err != nil:
		return "pass the table's owner with --admin-dsn. If it has no partitions, it is enough to GRANT SELECT, DELETE ON " + t.name + " to walferry's role"
	case forced:
		return "row-level security applies even to the owner of " + hidden + ": " + bypass + ", or ALTER TABLE " + hidden + " NO FORCE ROW LEVEL SECURITY and prune as its owner"
	}
	return "row-level security would hide rows of " + hidden + ": " + bypass + ", or pass the table's owner with --admin-dsn"
}

// missingOwnership returns the statements that let the option keep drop partitions, or "" if the role owns them all. Only a command has --admin-dsn.
func (t *pruned) missingOwnership(ctx context.Context) string {
	if !t.background {
		return ""
	}
	statements, err := diagnosis.OwnershipSQL(ctx, t.conn, t.name)
	if err != nil || statements == "" {
		return ""
	}
	return "walferry's role must own a partitioned table, and each partition: " + statements
}
