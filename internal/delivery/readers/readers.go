// Package readers keeps the list of the walferry deployments that read each outbox table, and of the rows that they
// have released. It is a table in Postgres, because readers may have different stores. See docs/adr/0019.
//
// Its traps:
//   - A dump copies the table to a cluster with other transaction IDs. So a report counts only in the cluster that it
//     names.
//   - A table may be renamed or replaced while a reader is stopped. So an entry has the name and the relation, and
//     either makes it a reader.
//   - Judging and deleting rows take minutes, and a reader may withdraw its release meanwhile. So both compare
//     Entry.Withdrawals before they commit.
//   - A reader may be gone without `walferry drop`. It holds rows all the same, and the message says how to remove it.
package readers

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/webroles"
	"github.com/walferry/walferry/internal/table"
)

// version is that of an Entry.
const version = 1

// What a reader that is not registered is told.
const (
	WhyRegister   = "this walferry is not registered as a reader of its tables, so another one may delete rows before it has sent them"
	HowToRegister = "run `walferry init --admin-dsn ADMIN_DSN`, or the SQL of `walferry init --print`"
)

// Release says which rows of one table a reader no longer needs. The zero Release releases no row.
type Release struct {
	// SystemID identifies the cluster in which the OIDs and transaction IDs are valid.
	SystemID string
	// Parts has the sorted OIDs of the table and its partitions at the time of the report. No row of a later partition
	// is released, because that may bring old rows which the reader has not seen.
	Parts []uint32
	// Passed is the transaction ID below which rows are released, unless they are in Held.
	Passed uint64
	// Held has the transactions with rows that the reader still needs. It may contain others too.
	Held delivery.Transactions
	// Why names the reasons for Held, for messages.
	Why string
}

// NameOf returns the name under which a database of the configuration is listed.
func NameOf(db *config.Database) string {
	if db.Polls() {
		return pollerName(db.Name)
	}
	return slotName(db.Slot)
}

func pollerName(name string) string { return "poller " + name }

func slotName(slot string) string { return "slot " + slot }

// List has the entries of all readers of a Postgres database.
type List struct {
	// Exists is true if Postgres has the table of the entries.
	Exists bool
	// entries are the rows of that table.
	entries []Entry
	// expected has an entry for each table of the other databases of the configuration: see Expect.
	expected []Entry
	// suspected has an entry for each reader of which there is only a sign: see ReadWithSigns.
	suspected []Entry
	// self is the name under which this database is listed.
	self string
	// former is the name of this database's poller if `walferry switch-to-wal` has ended it, and "" otherwise.
	former string
	// own has the OID of each configured table, by name. The OID is 0 for a pattern, and for a missing table.
	own map[string]uint32
	// next is the xmax of a present snapshot. A Release that has passed more is from before a restore.
	next uint64
}

// Read returns the list as a database of the configuration sees it. Resolve its patterns first.
func Read(ctx context.Context, conn *pgx.Conn, db *config.Database) (*List, error) {
	l := &List{self: NameOf(db)}
	var names []string
	for _, t := range slices.Concat(db.Outbox, db.Patterns) {
		names = append(names, t.Table)
	}
	err := conn.QueryRow(ctx, lookUpSQL, names).Scan(&l.Exists, &l.own, &l.next)
	if err == nil && l.Exists {
		err = conn.QueryRow(ctx, allSQL).Scan(&l.entries)
	}
	if err != nil {
		return nil, fmt.Errorf("read from %s which other walferry reads the outbox tables: %w", tableName, err)
	}
	if poller := pollerName(db.Name); !db.Polls() && l.Has(poller) && hasSwitched(ctx, conn, db.Name) {
		l.former = poller
	}
	return l, nil
}

// Expect makes other databases of the configuration count as readers of their tables. Until they are registered, they
// release no row.
func (l *List) Expect(databases []config.Database) {
	for _, db := range databases {
		for i := range l.entries {
			if l.entries[i].Reader == NameOf(&db) {
				l.entries[i].database = db.Name
			}
		}
		for _, t := range slices.Concat(db.Outbox, db.Patterns) {
			l.expected = append(l.expected, Entry{
				Reader:       NameOf(&db),
				Outbox:       t.Table,
				Polls:        db.Polls(),
				database:     db.Name,
				unregistered: true,
			})
		}
	}
}

// Others returns an entry for each other reader of a table. Its Release is empty unless it holds for this table in this
// cluster.
func (l *List) Others(table, systemID string) []Entry {
	var others []Entry
	relation := l.own[table]
	for _, e := range slices.Concat(l.entries, l.expected, l.suspected) {
		isOwn := e.Reader == l.self || e.Reader == l.former
		if isOwn || !e.reads(table, relation) {
			continue
		}
		sameHistory := e.SystemID == systemID && e.Passed <= l.next
		valid := e.Version == version && e.Relation == relation && sameHistory
		if !valid {
			e.Release = Release{}
		}
		switch i := slices.IndexFunc(others, func(o Entry) bool { return o.Reader == e.Reader }); {
		case i < 0:
			others = append(others, e)
		case valid: // the other entry is its pattern
			others[i] = e
		}
	}
	return others
}

// OthersNow is Others by the present entries. Like Read, it needs no right. conn may be in a transaction that reads
// committed rows.
func (l *List) OthersNow(ctx context.Context, conn *pgx.Conn, table, systemID string) ([]Entry, error) {
	now := *l
	now.entries = nil
	err := conn.QueryRow(ctx, "/* walferry:listed */ select "+ExistsSQL).Scan(&now.Exists)
	if err == nil && now.Exists {
		err = conn.QueryRow(ctx, othersSQL, l.self, table, l.own[table]).Scan(&now.entries, &now.next)
	}
	if err != nil {
		return nil, fmt.Errorf("read from %s which other walferry reads table %s: %w", tableName, table, err)
	}
	return now.Others(table, systemID), nil
}

// Withdrawn reports whether a reader has joined, or has taken a release back, between two results of Others.
func Withdrawn(before, now []Entry) bool {
	for _, e := range now {
		stillHolds := func(earlier Entry) bool {
			return earlier.Reader == e.Reader && earlier.Withdrawals == e.Withdrawals && earlier.Passed <= e.Passed
		}
		if !slices.ContainsFunc(before, stillHolds) {
			return true
		}
	}
	return false
}

// Shared reports whether another reader reads a table.
func (l *List) Shared(table string) bool { return len(l.Others(table, "")) > 0 }

// Polled reports whether any reader polls a table.
func (l *List) Polled(table string) bool {
	return slices.ContainsFunc(l.entries, func(e Entry) bool { return e.Polls && e.reads(table, l.own[table]) })
}

// Has reports whether a reader has any entry.
func (l *List) Has(reader string) bool {
	return slices.ContainsFunc(l.entries, func(e Entry) bool { return e.Reader == reader })
}

// Except returns the names of the readers that are none of these databases.
func (l *List) Except(databases []config.Database) (names []string) {
	for _, e := range l.entries {
		isGiven := slices.ContainsFunc(databases, func(db config.Database) bool { return NameOf(&db) == e.Reader })
		if !isGiven && e.Reader != l.self && e.Reader != l.former {
			names = append(names, e.Reader)
		}
	}
	return slices.Compact(names)
}

// Releases reports whether the reader no longer needs the rows of a transaction in a table or partition.
func (r *Release) Releases(relation uint32, xid uint64) bool {
	_, isKnownPart := slices.BinarySearch(r.Parts, relation)
	return isKnownPart && xid < r.Passed && !r.Held.Has(xid)
}

// Schema is that of the list.
const Schema = "walferry_readers"

// WhyOmitted says why there is no list.
func WhyOmitted(publications []string) string {
	return "there is no list of readers, because publication " + strings.Join(publications, " and ") + " would send that table to its subscribers. " +
		"Only several readers of one table need it"
}

// unnamedPoller stands for the pollers whose names the role may not read.
const unnamedPoller = "a poller"

// ReadWithSigns is Read for a command that deletes. If the list is missing, each sign of another reader counts as a
// reader that releases no row. That also holds if somebody else's publication contains the list, because
// `walferry init` has then not registered the first reader. conn must not be in a transaction.
func ReadWithSigns(ctx context.Context, conn *pgx.Conn, settings database.Settings) (*List, error) {
	l, err := Read(ctx, conn, &settings.Database)
	if err != nil {
		return nil, err
	}
	if l.Exists {
		if publications, err := database.ForeignPublications(ctx, settings, conn, Schema); len(publications) == 0 {
			return l, err
		}
	}
	signs, err := l.signs(ctx, conn, &settings.Database)
	for _, reader := range signs {
		l.suspected = append(l.suspected, Entry{Reader: reader, Outbox: "*.*", unregistered: true})
	}
	return l, err
}

// signs is Unlisted, with the readers for which there is less evidence.
func (l *List) signs(ctx context.Context, conn *pgx.Conn, db *config.Database) ([]string, error) {
	signs, err := l.Unlisted(ctx, conn)
	if err != nil {
		return nil, err
	}
	// A poller may read the names of all pollers. Other roles may see only the view.
	if len(signs) == 0 && !db.Polls() && mayReadPolling(ctx, conn, "tables") {
		var polled bool
		err := conn.QueryRow(ctx, polledSQL, slices.DeleteFunc(slices.Collect(maps.Keys(l.own)), l.Polled)).Scan(&polled)
		if err != nil && !isMissingOrForbidden(err) {
			return nil, fmt.Errorf("look for pollers of the outbox tables: %w", err)
		}
		if polled {
			signs = append(signs, unnamedPoller)
		}
	}
	if l.Exists { // a name alone must not keep rows permanently
		return signs, nil
	}
	var slots []string
	if err := conn.QueryRow(ctx, unnotedSQL()).Scan(&slots); err != nil {
		return nil, fmt.Errorf("look for other slots: %w", err)
	}
	for _, slot := range slots {
		if isRetention := config.MainSlot(slot) != slot; slot != db.Slot && !isRetention {
			signs = append(signs, slotName(slot))
		}
	}
	return signs, nil
}

const polledSQL = `/* walferry:polled */ select exists (select from walferry_poll.tables where not switched and outbox = any($1::text[]))`

// unnotedSQL returns the slots with walferry in their name whose tables no comment tells. The first releases have
// written none, and nor does a role that does not own the publication.
func unnotedSQL() string {
	return `/* walferry:unnoted */ select array_agg(slot_name::text order by slot_name) from pg_catalog.pg_replication_slots
	where database = current_database() and plugin = 'pgoutput' and not temporary and slot_name ~ 'walferry'
		and not exists (select from pg_catalog.pg_publication p where strpos(obj_description(p.oid, 'pg_publication'), ` + TablesLabelSQL() + `) > 0)`
}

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

// NoteLabel begins the lines of a publication's comment that are about a slot.
func NoteLabel(slot string) string { return "slot " + slot + " reads " }

// TablesLabel begins the line of that comment that lists the tables of a slot.
func TablesLabel(slot string) string { return NoteLabel(slot) + "tables: " }

// TablesLabelSQL is TablesLabel for a row of pg_replication_slots.
func TablesLabelSQL() string { return "format('" + TablesLabel("%s") + "', slot_name)" }

// slotsSQL returns the tables that `walferry init` has noted for each slot in the comment of a publication.
func slotsSQL() string {
	return `/* walferry:slots */ select slot_name::text, substr(line, length(label) + 1) as tables
	from pg_catalog.pg_replication_slots, ` + TablesLabelSQL() + ` label, pg_catalog.pg_publication p,
		regexp_split_to_table(obj_description(p.oid, 'pg_publication'), chr(10)) line
	where database = current_database() and starts_with(line, label)`
}

const pollersSQL = `/* walferry:pollers */ select name, json_agg(key)::text as tables
	from walferry_poll.pollers, jsonb_each(progress)
	where switched is null and value @> '{"polled": true}' group by name`

// Unlisted returns the other readers of the database's tables that Postgres shows, and that have no entry. It misses
// pollers if the role may not read their progress. conn must not be in a transaction.
func (l *List) Unlisted(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	var unlisted []string
	type readerKind struct {
		sql  string
		name func(string) string
	}
	kinds := []readerKind{{sql: slotsSQL(), name: slotName}}
	if mayReadPolling(ctx, conn, "pollers") {
		kinds = append(kinds, readerKind{sql: pollersSQL, name: pollerName})
	}
	for _, kind := range kinds {
		var name, tables string
		rows, _ := conn.Query(ctx, kind.sql) // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&name, &tables}, func() error {
			reader := kind.name(name)
			if reader != l.self && !l.Has(reader) && l.sharesAny(tables) {
				unlisted = append(unlisted, reader)
			}
			return nil
		})
		if err != nil && !isMissingOrForbidden(err) {
			return nil, fmt.Errorf("look for other readers of the outbox tables: %w", err)
		}
	}
	slices.Sort(unlisted)
	return slices.Compact(unlisted), nil
}

// slotReadersSQL returns an array with the name that each slot of the database would have as a reader.
func slotReadersSQL() string {
	return `select array_agg('` + slotName("") + `' || slot_name) from pg_catalog.pg_replication_slots where database = current_database()`
}

// Absent returns the other listed readers of the database's tables that show no sign of life in this Postgres database.
// A copy has such readers. conn must not be in a transaction.
func (l *List) Absent(ctx context.Context, conn *pgx.Conn) (absent []Entry, _ error) {
	var present []string
	queries := []string{slotReadersSQL()}
	if mayReadPolling(ctx, conn, "pollers") {
		queries = append(queries, `select array_agg('`+pollerName("")+`' || name) from walferry_poll.pollers where expires > now()`)
	}
	for _, sql := range queries {
		var names []string
		err := conn.QueryRow(ctx, "/* walferry:present */ "+sql).Scan(&names)
		if err != nil && !isMissingOrForbidden(err) {
			return nil, fmt.Errorf("look for the other readers of the outbox tables: %w", err)
		}
		present = append(present, names...)
	}
	for _, table := range slices.Sorted(maps.Keys(l.own)) {
		for _, e := range l.Others(table, "") {
			isConfigured := e.database != ""
			isNamed := slices.ContainsFunc(absent, func(named Entry) bool { return named.Reader == e.Reader })
			if !isConfigured && !isNamed && !slices.Contains(present, e.Reader) {
				absent = append(absent, e)
			}
		}
	}
	return absent, nil
}

// sharesAny reports whether a JSON array of names and patterns has a table of the database.
func (l *List) sharesAny(array string) bool {
	var names []string
	_ = json.Unmarshal([]byte(array), &names) // a comment that somebody has edited names no table
	for own := range l.own {
		if slices.ContainsFunc(names, func(name string) bool { return (&Entry{Outbox: name}).reads(own, 0) }) {
			return true
		}
	}
	return false
}

// mayReadPolling is false if a relation of the schema walferry_poll is missing or forbidden. A query of it would then
// leave an error in the server's log.
func mayReadPolling(ctx context.Context, conn *pgx.Conn, relation string) (may bool) {
	err := conn.QueryRow(ctx, `/* walferry:readable */ select exists (select from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
		where nspname = 'walferry_poll' and relname = $1 and has_schema_privilege(s.oid, 'USAGE') and has_any_column_privilege(c.oid, 'SELECT'))`,
		relation).Scan(&may)
	return may || err != nil
}

// isMissingOrForbidden reports whether a query has failed because its table does not exist, or may not be read.
func isMissingOrForbidden(err error) bool {
	return match.SQLState(pgerrcode.UndefinedTable, pgerrcode.InsufficientPrivilege)(err)
}
