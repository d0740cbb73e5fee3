package deletion

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// refusedState is the SQLSTATE with which the check fails. Its message has only names.
const refusedState = "WF004"

// Statement is a kind of statement that removes rows.
type Statement string

// The statements.
const (
	Delete   Statement = "DELETE"
	Truncate Statement = "TRUNCATE"
	Drop     Statement = "DROP"
)

// Removal is a statement on a table or a partition.
// Its transaction must have the isolation level READ COMMITTED, and a fixed search path.
type Removal struct {
	Statement Statement

	// Name is the quoted name of the relation with this OID.
	Name string
	OID  uint32
}

// mayRunCodeSQL returns the condition that a trigger, a rule or a foreign key may act on the statement.
func (r Removal) mayRunCodeSQL() string {
	const onDelete, onTruncate = 8, 32 // bits of tgtype
	triggers := fmt.Sprintf("exists (select from pg_trigger where tgrelid = any(%s) and tgtype & ", table.Tree(fmt.Sprint(r.OID)))
	switch r.Statement {
	case Delete:
		return fmt.Sprintf("%s%d <> 0) or (select relhasrules from pg_class where oid = %d::oid)", triggers, onDelete, r.OID)
	case Truncate:
		return fmt.Sprintf("%s%d <> 0)", triggers, onTruncate)
	}
	return "exists (select from pg_event_trigger)"
}

// BeforeSQL returns the statements that precede the removal. If it may run code, they note Postgres' counts of deleted rows,
// and select true. The lock is the one that a DELETE takes. It keeps out new triggers, rules and foreign keys.
func (r Removal) BeforeSQL() string {
	const counts = `select coalesce(jsonb_object_agg(oid, deleted), '{}')::text
		from (select oid, pg_stat_get_xact_tuples_deleted(oid) as deleted from pg_class where relkind = 'r' offset 0) tables
		where deleted > 0`
	return "lock table " + r.Name + " in row exclusive mode;" +
		"/* walferry:before */ select set_config('walferry.counts', case when " + r.mayRunCodeSQL() + " then (" + counts + ") else '' end, true) <> '';"
}

// checkBlock fails if the transaction has removed other outbox rows than its own.
// Its locks tell which tables it has written. A table that it has truncated has a new row in pg_class, without an estimate of its rows.
// No table of the application has an OID below 16384.
var checkBlock = `declare
		counts jsonb := nullif(current_setting('walferry.counts'), '');
		written oid[];
		truncated oid[];
		harmed text;
		causes text;
	begin
		if counts is null then
			return;
		end if;
		select array_agg(distinct c.oid),
			array_agg(c.oid) filter (where mode = 'AccessExclusiveLock' and relkind = 'r' and age(c.xmin) <= 0 and reltuples < 0)
		into written, truncated
		from pg_locks join pg_class c on c.oid = relation
		where pid = pg_backend_pid() and mode in ('RowExclusiveLock', 'AccessExclusiveLock') and relkind in ('r', 'p', 'v') and c.oid >= 16384;
		if '$statement' = 'TRUNCATE' then
			truncated := array_remove(truncated, $oid);
		end if;
		if ` + readers.ReadableSQL + ` then
			perform ` + addListedSQL + `;
		end if;
		with effects as (
			select relation, relation = any(` + table.Tree("$oid") + `) as is_own, relation = any(truncated) as is_truncated,
				pg_stat_get_xact_tuples_deleted(relation) - coalesce((counts ->> relation::text)::bigint, 0) as deleted
			from unnest(written) as relation)
		select min(coalesce(pg_partition_root(relation), relation)::regclass::text) into harmed from effects
		where case when is_own then is_truncated or (select sum(deleted) from effects where is_own) > current_setting('walferry.own_rows')::bigint
			when is_truncated or deleted > 0 then ` + isOutboxSQL("relation") + ` end;
		if harmed is null and current_setting('track_counts')::boolean then
			return;
		end if;
		causes := (` + causesSQL + `);
		if harmed is not null then
			raise 'a $statement of table % would also delete rows of outbox table %, which may be unsent: it runs %', $name, harmed, coalesce(causes, 'a foreign key')
			using errcode = '$state', hint = 'change or drop what deletes those rows';
		elsif causes is not null then
			raise 'a $statement of table % runs %, and Postgres does not count whether that deletes other outbox rows', $name, causes
			using errcode = '$state', hint = format('as a superuser: ALTER ROLE %I SET track_counts = on', current_user);
		end if;
	end`

// causesSQL names the triggers and rules of the tables that were written, but not those that only an INSERT runs.
// A partition has a copy of each trigger of its table.
const causesSQL = `select string_agg(cause, ', ' order by cause) from (
		select format('trigger %I of table %s', tgname, min(tgrelid)::regclass) as cause
		from pg_trigger left join pg_constraint fk on fk.oid = tgconstraint and contype = 'f'
		where tgrelid = any(written) and fk.oid is null and tgenabled in ('O', 'A') and tgtype & (8 | 16 | 32) <> 0
		group by tgname, coalesce(pg_partition_root(tgrelid), tgrelid)
		union select format('rule %I of table %s', rulename, ev_class::regclass) from pg_rewrite
		where ev_class = any(written) and ev_enabled in ('O', 'A') and ev_type in ('2', '4')
		union select format('event trigger %I', evtname) from pg_event_trigger
		where '$statement' = 'DROP' and evtenabled in ('O', 'A')) found`

// AfterSQL returns the statements that follow the removal and its deferred triggers.
// They fail with a Refusal if other outbox rows have gone too.
// ownRows is an SQL expression for the number of rows that a DELETE has deleted itself.
func (g Guard) AfterSQL(r Removal, ownRows string) string {
	block := strings.NewReplacer(
		"$statement", string(r.Statement),
		"$state", refusedState,
		"$oid", fmt.Sprintf("%d::oid", r.OID),
		"$name", "current_setting('walferry.table')",
	).Replace(checkBlock)
	values := fmt.Sprintf("select set_config('walferry.own_rows', (%s)::text, true), set_config('walferry.table', %s, true), %s;",
		ownRows, replication.QuoteLiteral(r.Name), g.configuredSQL())
	return values + "do " + replication.QuoteLiteral(block) + ";"
}

// Refusal returns the error of AfterSQL with its advice, or nil if err is another one.
func Refusal(err error) *hint.Error {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || refused.Code != refusedState {
		return nil
	}
	return &hint.Error{Reason: refused.Message, Hint: refused.Hint}
}

// Run calls remove between BeforeSQL and AfterSQL, in the open transaction of conn. Roll that back after an error.
// A DELETE must also pass CheckCascades. remove returns the number of rows that a DELETE has deleted itself.
func (g Guard) Run(ctx context.Context, conn *pgx.Conn, r Removal, remove func() (ownRows int64, _ error)) error {
	row, err := queryRow(ctx, conn, r.BeforeSQL())
	if err != nil {
		return err
	}
	mayRunCode := isTrue(row[0])
	if mayRunCode && r.Statement == Delete {
		if err := g.CheckCascades(ctx, conn, r.OID); err != nil {
			return err
		}
	}
	ownRows, err := remove()
	if err != nil || !mayRunCode {
		return err
	}
	_, err = conn.Exec(ctx, searchpath.WithRole(conn, "set constraints all immediate")+g.AfterSQL(r, fmt.Sprint(ownRows)))
	if refusal := Refusal(err); refusal != nil {
		return refusal
	}
	return err
}
