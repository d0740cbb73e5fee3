package table

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/replication"
)

// rewrittenState is the SQLSTATE with which the statement of Lock fails.
const rewrittenState = "WF003"

// Lock returns the statement that must precede each read of outbox rows in a transaction.
//
// A statement that rewrites a table gives all rows its own transaction ID, so an older snapshot finds the table empty.
// Names and partitions are also resolved by the present catalog, whatever the snapshot sees. The statement therefore
// locks the table and its partitions, and then fails unless each one that the snapshot sees still has its place and its
// file. Rewritten recognises that error. With a new snapshot, the read can be repeated.
//
// The lock cannot simply be taken first, because the snapshot of a new slot exists before any transaction can use it.
// It is taken by a query, because LOCK TABLE would refuse a role that may read only some columns.
func Lock(t replication.Table) string {
	seen := fmt.Sprintf(`(select c.oid from pg_catalog.pg_class c where %s)`, Named(pg.QuoteLiteral(t.Schema), pg.QuoteLiteral(t.Name)))
	present := pg.QuoteLiteral(t.String()) + "::regclass::oid"
	return "do " + pg.QuoteLiteral(fmt.Sprintf(`begin
		perform from %s limit 0;
		if exists (select from pg_catalog.pg_class where oid = %[2]s and relkind = 'r' and relfilenode = pg_catalog.pg_relation_filenode(oid) and relname = %[5]s
			and (select nspname from pg_catalog.pg_namespace s where s.oid = relnamespace) = %[6]s)
		then
			return; -- the test below is costly to plan, and says the same of a table without partitions
		end if;
		if %[3]s is not true then
			raise 'the table was rewritten after the snapshot of walferry' using errcode = '%[4]s';
		end if;
	end`, t, present, sameFiles(present, Tree(seen)), rewrittenState,
		pg.QuoteLiteral(t.Name), pg.QuoteLiteral(t.Schema))) + ";"
}

// sameFiles returns an SQL expression that is true if each relation in the array seen still has its file, and is the
// table root or one of its partitions.
func sameFiles(root, seen string) string {
	return fmt.Sprintf(`(select bool_and(relfilenode = coalesce(pg_catalog.pg_relation_filenode(oid), 0)
			and (oid = %s or %[1]s in (select relid::oid from pg_catalog.pg_partition_ancestors(oid))))
		from pg_catalog.pg_class where oid = any(%[2]s))`, root, seen)
}

// Intact returns the check of Lock as an SQL expression, which can be prepared. The transaction must have locked the
// table, and must make sure that its name still has this OID.
func Intact(oid uint32, partitioned bool) string {
	root := fmt.Sprintf("%d::oid", oid)
	if partitioned {
		return sameFiles(root, Tree(root))
	}
	return "exists (select from pg_catalog.pg_class where oid = " + root + " and relfilenode = pg_catalog.pg_relation_filenode(oid))"
}

// Named returns a condition that row c of pg_class has a schema and a name, which are SQL. A join is much slower while the catalog is not
// analyzed: Postgres then scans all schemas for each table of that name.
func Named(schema, name string) string {
	return "c.relname = " + name + " and c.relnamespace = (select oid from pg_catalog.pg_namespace where nspname = " + schema + ")"
}

// Tree returns an SQL expression for the sorted array of the OIDs of a table and of all its partitions, as the
// transaction's snapshot sees them. oid is an SQL expression. pg_partition_tree would return those of the present
// catalog.
func Tree(oid string) string {
	return fmt.Sprintf(`array(with recursive tree(oid) as (select %s::oid union all
		select pg_catalog.unnest(array(select inhrelid from pg_catalog.pg_inherits where inhparent = tree.oid and not inhdetachpending
			and (select relispartition from pg_catalog.pg_class part where part.oid = inhrelid))) from tree) select oid from tree order by oid)`, oid)
}

// ErrRewritten is the cause of an error if a snapshot may not see all rows that a table had.
var ErrRewritten = errors.New("a table was rewritten after the snapshot")

// Rewritten reports whether err comes from the statement of Lock.
func Rewritten(err error) bool {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	raisedByLock := ok && refused.Code == rewrittenState
	return raisedByLock || errors.Is(err, ErrRewritten)
}

// attempts is how often Retry takes a snapshot.
const attempts = 5

// Retry calls read, which takes a new snapshot each time, until no table is rewritten between that snapshot and its
// lock.
func Retry(read func() error) (err error) {
	for range attempts {
		if err = read(); !Rewritten(err) {
			break
		}
	}
	return err
}

// lockTable runs the statement of Lock for the table of q. It reports whether to query that with FROM ONLY: see
// Snapshot.only.
func (s *Snapshot) lockTable(ctx context.Context, q Query) (only bool, err error) {
	if only, err = s.only(ctx, q); err == nil {
		err = searchpath.Exec(ctx, s.conn, Lock(replication.Table{Schema: q.Table.Schema, Name: q.Table.Name}))
	}
	return only, err
}

// only reports whether to query the table with FROM ONLY, which is true unless it is partitioned. This matches
// pgoutput, which sends the rows of inheritance children under the child's name, not the parent's.
func (s *Snapshot) only(ctx context.Context, q Query) (only bool, err error) {
	var kind *string
	var exists bool
	err = s.conn.QueryRow(ctx, `/* walferry:relkind */ select to_regclass($1) is not null as present,
		(select relkind::text from pg_catalog.pg_class where oid = to_regclass($1)) as kind`, tableName(q.Table)).Scan(&exists, &kind)
	switch {
	case err != nil:
		return false, err
	case !exists && q.Match.OID == 0:
		return false, hint.Errorf("create it, or correct outbox.table", "it does not exist")
	case kind == nil: // a match has lost the name, or it now belongs to a table that the snapshot does not see
		return false, ErrRewritten
	}
	return *kind != "p", nil
}

// RewrittenError returns the error for the user if the statement of Lock has failed.
func RewrittenError(name string) error {
	return &hint.Error{
		Err:    ErrRewritten,
		Reason: "table " + name + " was rewritten or replaced, or has lost a partition, just before it was read: rows may have been missed",
		Hint:   "run the command again when the migration has ended",
	}
}

// beforeLocks names a savepoint of each Snapshot. A rollback to it releases all locks, and keeps the snapshot.
const beforeLocks = "walferry_before_locks"

// Unlocked calls wait, such as a question, while the Snapshot holds no lock on any table. Later reads see the same
// rows as before. If a table of the queries was rewritten meanwhile, or has other partitions, it returns ErrRewritten.
func (s *Snapshot) Unlocked(ctx context.Context, queries []Query, wait func() error) error {
	before, err := s.lockFiles(ctx, queries)
	if err != nil {
		return err
	}
	err = s.With(func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "rollback to savepoint "+beforeLocks)
		return err
	})
	if err != nil {
		return err
	}
	if err := wait(); err != nil {
		return err
	}
	after, err := s.lockFiles(ctx, queries)
	for i, files := range after {
		if files != before[i] { // the snapshot may see rows of an attached partition
			return &hint.Error{Err: ErrRewritten, Reason: "an outbox table has a new partition", Hint: "run the command again"}
		}
	}
	return err
}

// lockFiles locks the tables that are not skipped, and returns the result of Files for each, by the index of its query.
func (s *Snapshot) lockFiles(ctx context.Context, queries []Query) (map[int]string, error) {
	files := map[int]string{}
	for i, q := range queries {
		_, err := s.lock(ctx, q)
		if err == nil {
			files[i], err = Files(ctx, s.conn, []Query{q})
		}
		if err != nil && !errors.Is(err, errSkipped) {
			return nil, s.failed(ctx, q, err)
		}
	}
	return files, s.Err()
}

// Files returns a text that changes if one of the tables is rewritten or replaced, or gains or loses a partition. It
// goes by the present catalog, whatever the transaction's snapshot sees.
func Files(ctx context.Context, conn *pgx.Conn, queries []Query) (files string, _ error) {
	var names []string
	for _, q := range queries {
		names = append(names, tableName(q.Table))
	}
	err := conn.QueryRow(ctx, `/* walferry:files */ select array(select pg_relation_filenode(coalesce(relid, to_regclass(name)))
		from unnest($1::text[]) as name left join pg_partition_tree(to_regclass(name)) on true order by 1)::text`, names).Scan(&files)
	if err != nil {
		return "", fmt.Errorf("list the files of the outbox tables: %w", err)
	}
	return files, nil
}
