package readers

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/webroles"
	"github.com/walferry/walferry/internal/table"
)

const tableName = "walferry_readers.tables"

// SchemaSQL creates the table if it is missing. Any role may read it, because a role that cannot register must still
// respect the others. It has a primary key, because a publication FOR ALL TABLES would otherwise forbid updates.
var SchemaSQL = `DO $walferry$ BEGIN
  PERFORM pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('walferry_readers', 0));
  IF NOT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname OPERATOR(pg_catalog.=) 'walferry_readers') THEN
    CREATE SCHEMA walferry_readers;
  END IF;
  IF NOT EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname OPERATOR(pg_catalog.=) 'walferry_readers'
      AND tablename OPERATOR(pg_catalog.=) 'tables') THEN
    CREATE TABLE walferry_readers.tables (
      reader pg_catalog.text, outbox pg_catalog.text, relation pg_catalog.regclass, polls boolean NOT NULL, version integer NOT NULL DEFAULT 1,
      system_id pg_catalog.text NOT NULL DEFAULT '', parts bigint[] NOT NULL DEFAULT '{}',
      passed bigint NOT NULL DEFAULT 0, held bigint[] NOT NULL DEFAULT '{}', why pg_catalog.text NOT NULL DEFAULT '', withdrawals bigint NOT NULL DEFAULT 0,
      deleted_rows bigint NOT NULL DEFAULT 0, dropped_partitions bigint NOT NULL DEFAULT 0, PRIMARY KEY (reader, outbox)
    );
` + webroles.RevokeSQL(tableName) + `    GRANT USAGE ON SCHEMA walferry_readers TO PUBLIC;
    GRANT SELECT ON walferry_readers.tables TO PUBLIC;
  END IF;
END $walferry$;
`

// GrantSQL lets a role register.
func GrantSQL(role string) string {
	return "GRANT INSERT, UPDATE, DELETE ON " + tableName + " TO " + pg.QuoteIdentifier(role) + ";"
}

// RegisterSQL is Register for a script.
func RegisterSQL(db *config.Database) (sql string) {
	literal := pg.QuoteLiteral
	insert := func(outbox, relation string) {
		sql += fmt.Sprintf("INSERT INTO %s (reader, outbox, relation, polls) VALUES (%s, %s, %s, %t) ON CONFLICT DO NOTHING;\n",
			tableName, literal(NameOf(db)), literal(outbox), relation, db.Polls())
	}
	for _, t := range db.Outbox {
		insert(t.Table, literal(pgx.Identifier(strings.SplitN(t.Table, ".", 2)).Sanitize()))
	}
	for _, t := range db.Patterns {
		insert(t.Table, "NULL")
	}
	return sql
}

// deleteSQL removes the entries of a reader.
func deleteSQL(reader string) string {
	return "DELETE FROM " + tableName + " WHERE reader = " + pg.QuoteLiteral(reader)
}

// ExistsSQL is true if the table exists. It needs no right.
const ExistsSQL = `exists (select from pg_catalog.pg_tables where schemaname = 'walferry_readers' and tablename = 'tables')`

// ReadableSQL is true if the table exists, and the role may read it.
const ReadableSQL = `exists (select from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
	where nspname = 'walferry_readers' and relname = 'tables' and has_schema_privilege(s.oid, 'USAGE') and has_table_privilege(c.oid, 'SELECT'))`

// TablesSQL is an array of the tables and patterns of all readers. A table that was renamed is in it with both names.
const TablesSQL = `array(select outbox from ` + tableName + `
	union select nspname || '.' || relname from ` + tableName + `
		join pg_catalog.pg_class c on c.oid = relation::oid join pg_catalog.pg_namespace s on s.oid = relnamespace)`

const lookUpSQL = `/* walferry:readers */ select ` + ExistsSQL + ` as has_list,
	(select coalesce(json_object_agg(name, coalesce(c.oid::bigint, 0)), '{}') from unnest($1::text[]) as name
		left join (pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace and relkind in ('r', 'p')) on name = nspname || '.' || relname) as own,
	` + table.SnapshotXmax + ` as next`

const entriesSQL = `coalesce(json_agg(json_build_object('Reader', reader, 'Outbox', outbox,
		'Relation', coalesce(relation::oid::bigint, 0), 'Polls', polls, 'Version', version, 'Withdrawals', withdrawals,
		'SystemID', system_id, 'Parts', parts, 'Passed', passed, 'Held', held, 'Why', why)
	order by reader, outbox), '[]')`

const allSQL = `/* walferry:entries */ select ` + entriesSQL + ` from ` + tableName

// othersSQL returns the entries of other readers than $1 that may be about the table with the name $2 and the OID $3.
const othersSQL = `/* walferry:others */ select ` + entriesSQL + ` as entries, ` + table.SnapshotXmax + ` as next
	from ` + tableName + `
	where reader <> $1 and (outbox = $2 or relation::oid = $3::oid or relation is null)`

// Register adds the entries that the database lacks. A new entry releases no row.
func (l *List) Register(ctx context.Context, conn *pgx.Conn, db *config.Database) error {
	var (
		names     []string
		relations []uint32
	)
	for name, relation := range l.own {
		listed := func(e Entry) bool { return e.Reader == l.self && e.Outbox == name && e.Relation == relation }
		if !slices.ContainsFunc(l.entries, listed) {
			names = append(names, name)
			relations = append(relations, relation)
		}
	}
	if names == nil {
		return nil
	}
	_, err := conn.Exec(ctx, `/* walferry:register */ insert into `+tableName+` (reader, outbox, relation, polls)
		select $1, name, nullif(relation, 0), $4 from unnest($2::text[], $3::oid[]) as w(name, relation)
		on conflict (reader, outbox) do update set relation = excluded.relation, passed = 0`, l.self, names, relations, db.Polls())
	if err != nil {
		return fmt.Errorf("register in %s: %w", tableName, err)
	}
	return nil
}

// hasSwitched reports whether `walferry switch-to-wal` has ended a poller. After an error, the poller is taken for
// another deployment.
func hasSwitched(ctx context.Context, conn *pgx.Conn, name string) (switched bool) {
	_ = conn.QueryRow(ctx, `/* walferry:switched */ select switched is not null from walferry_poll.pollers where name = $1`, name).Scan(&switched)
	return switched
}

// ForgetFormer deletes the entries of the database's earlier configurations: those of other tables, and those of the
// poller that `walferry switch-to-wal` has ended. Call it only when a configuration is first used. Later, a newer one
// may have added entries.
func (l *List) ForgetFormer(ctx context.Context, conn *pgx.Conn) error {
	var readers, tables []string
	for _, e := range l.entries {
		_, configured := l.own[e.Outbox]
		formerTable := e.Reader == l.self && !configured
		if formerTable || e.Reader == l.former {
			readers = append(readers, e.Reader)
			tables = append(tables, e.Outbox)
		}
	}
	if readers == nil {
		return nil
	}
	_, err := conn.Exec(ctx, `/* walferry:forget */ delete from `+tableName+` where (reader, outbox) in (select * from unnest($1::text[], $2::text[]))`, readers, tables)
	if err != nil {
		return fmt.Errorf("remove former entries from %s: %w", tableName, err)
	}
	return nil
}

// Parts returns the value of Release.Parts for each table that has another reader. A reader whose slot does not exist
// is left out, because it deletes nothing. Call it before their rows are judged.
func (l *List) Parts(ctx context.Context, conn *pgx.Conn) (map[string][]uint32, error) {
	var slots []string
	if err := conn.QueryRow(ctx, "/* walferry:present */ "+slotReadersSQL()).Scan(&slots); err != nil {
		return nil, fmt.Errorf("look for the slots of the other readers: %w", err)
	}
	mayDelete := func(e Entry) bool { return e.Polls || slices.Contains(slots, e.Reader) }
	parts := map[string][]uint32{}
	for name, relation := range l.own {
		if relation == 0 || !slices.ContainsFunc(l.Others(name, ""), mayDelete) {
			continue
		}
		var oids []uint32
		if err := conn.QueryRow(ctx, "/* walferry:tree */ select "+table.Tree("$1"), relation).Scan(&oids); err != nil {
			return nil, fmt.Errorf("look up the partitions of table %s: %w", name, err)
		}
		parts[name] = oids
	}
	return parts, nil
}

// Report stores which rows of a table the database releases. Read the list before the rows are judged: the report has
// no effect if the database has withdrawn since.
func (l *List) Report(ctx context.Context, conn *pgx.Conn, outbox string, r Release) error {
	var withdrawals int64 // a new entry has none
	for _, e := range l.entries {
		if e.Reader == l.self && e.Outbox == outbox {
			withdrawals = e.Withdrawals
		}
	}
	_, err := conn.Exec(ctx, `/* walferry:release */ update `+tableName+` set system_id = $4, passed = $5, held = coalesce($6::bigint[], '{}'),
			why = $7, version = $8, parts = coalesce($9::bigint[], '{}')
		where reader = $1 and outbox = $2 and withdrawals = $3`,
		l.self, outbox, withdrawals, r.SystemID, r.Passed, []uint64(r.Held), r.Why, version, r.Parts)
	if err != nil {
		return fmt.Errorf("store in %s which rows are released: %w", tableName, err)
	}
	return nil
}

// Withdraw keeps other readers from deleting any row until the database's next report. It is for a new doubt about rows
// that may be released already. The next report must find that doubt, in the store or in its configuration.
func Withdraw(ctx context.Context, conn *pgx.Conn, db *config.Database) error {
	l, err := Read(ctx, conn, db)
	if err != nil || !l.Has(l.self) {
		return err
	}
	_, err = conn.Exec(ctx, `/* walferry:withdraw */ update `+tableName+` set passed = 0, withdrawals = withdrawals + 1 where reader = $1`, l.self)
	hasReleased := slices.ContainsFunc(l.entries, func(e Entry) bool { return e.Reader == l.self && e.Passed > 0 })
	cannotRelease := LacksRight(err) && !hasReleased
	if err != nil && !cannotRelease {
		return fmt.Errorf("withdraw the released rows in %s: %w", tableName, err)
	}
	return nil
}

// LacksRight reports whether Postgres has refused a statement for a missing privilege.
func LacksRight(err error) bool { return match.SQLState(pgerrcode.InsufficientPrivilege)(err) }

// Removed counts what walferry has removed from a table, or has tried to.
type Removed struct {
	Rows       int64 `json:"rows,omitempty"`
	Partitions int64 `json:"partitions,omitempty"`
}

// Announce tells the pollers of a table that the database is about to remove rows, so that they do not report these as
// vanished.
func (l *List) Announce(ctx context.Context, conn *pgx.Conn, outbox string, r Removed) error {
	if !l.Has(l.self) || !l.Polled(outbox) {
		return nil
	}
	_, err := conn.Exec(ctx, `/* walferry:announce */ update `+tableName+` set deleted_rows = deleted_rows + $3, dropped_partitions = dropped_partitions + $4
		where reader = $1 and outbox = $2`, l.self, outbox, r.Rows, r.Partitions)
	if err != nil {
		return fmt.Errorf("note in %s that rows are deleted: %w", tableName, err)
	}
	return nil
}

// AnnouncedSQL returns a query for all that was announced for a relation, as the JSON of a Removed. It is NULL unless
// the poller with that name is registered.
func AnnouncedSQL(poller string, relation uint32) string {
	return fmt.Sprintf(`select json_build_object('rows', sum(deleted_rows), 'partitions', sum(dropped_partitions)) from %s
		where relation = %d::oid having bool_or(reader = %s)`, tableName, relation, pg.QuoteLiteral(pollerName(poller)))
}

// Remove deletes the entries of a database. It drops the table with the last entry, if the role owns it.
func Remove(ctx context.Context, conn *pgx.Conn, db *config.Database) error {
	return searchpath.Exec(ctx, conn, "DO "+pg.QuoteLiteral(fmt.Sprintf(`BEGIN
		PERFORM pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('walferry_readers', 0));
		LOCK %s IN SHARE ROW EXCLUSIVE MODE;
		DELETE FROM %[1]s WHERE reader = %s;
		IF NOT EXISTS (SELECT FROM %[1]s) THEN
			BEGIN
				DROP TABLE %[1]s;
				DROP SCHEMA walferry_readers;
			EXCEPTION WHEN insufficient_privilege OR dependent_objects_still_exist THEN NULL;
			END;
		END IF;
	END`, tableName, pg.QuoteLiteral(NameOf(db)))))
}
