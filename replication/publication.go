package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/prepared"
)

// The queries in this file avoid pg_publication_tables and pg_partition_tree, which open tables and so wait for table locks. With FOR ALL TABLES, a
// lock on any table would block us. Reading the catalog directly takes a few milliseconds for thousands of tables.

// Table is a published table that walferry reads, with the columns that walferry needs. A name with * is a pattern: see MatchTables.
type Table struct {
	Schema, Name string
	Columns      []string

	matched bool // a pattern has found the table
}

func (t Table) String() string { return pgx.Identifier{t.Schema, t.Name}.Sanitize() }

// Publication describes a Postgres publication that has been checked against the configured tables.
type Publication struct {
	OIDs       []uint32 // OIDs of the configured tables, in order; they identify rows that were written before a table was renamed
	Membership Membership
	Matches    []Match           // the tables that were found by patterns
	Names      map[uint32]string // schema.table of all these tables, by OID
	Updates    bool              // it publishes UPDATE too
}

// Membership is a fingerprint of a publication, made from the OIDs and xmin of its catalog rows. It reveals even a change that was later reverted.
// Its keys are the table names, publicationKey, and replicatedKey unless Config.LocalOnly is set.
type Membership map[string]string

const (
	publicationKey = "publication"
	replicatedKey  = "replicated"
)

// Changed describes how the publication changed between m and now, or returns "" if it did not. It ignores a table that only one of them has, because
// that reflects a change in walferry's configuration.
func (m Membership) Changed(now Membership) string {
	if row, ok := now[publicationKey]; ok && row != m[publicationKey] {
		return "the publication was recreated or altered"
	}
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if row, ok := now[key]; ok && row != m[key] {
			return "table " + key + " was taken out of the publication and put back, or what is published of it was altered, or another table has replaced it"
		}
	}
	return ""
}

// SamePublication reports whether m and now are of the same publication, which may have been altered.
func (m Membership) SamePublication(now Membership) bool {
	was, _, _ := strings.Cut(m[publicationKey], "/")
	is, _, _ := strings.Cut(now[publicationKey], "/")
	return was == is
}

// CheckPublication verifies that every insert into the given tables is published, with all required columns and under the table's own name.
func CheckPublication(ctx context.Context, conn *pgx.Conn, name string, tables []Table) (*Publication, error) {
	p, err := checkPublication(ctx, conn, name, tables)
	_, invalid := errors.AsType[*hint.Error](err)
	hasPattern := slices.ContainsFunc(tables, func(t Table) bool { return strings.Contains(t.Schema+t.Name, "*") })
	if invalid && hasPattern { // between two queries, an empty table that is not published yet may have replaced a match
		return checkPublication(ctx, conn, name, tables)
	}
	return p, err
}

func checkPublication(ctx context.Context, conn *pgx.Conn, name string, tables []Table) (*Publication, error) {
	tables, matches, err := expand(ctx, conn, name, tables)
	if err != nil {
		return nil, err
	}
	p, problems, err := InspectPublication(ctx, conn, name, tables)
	if err == nil && len(problems) > 0 {
		err = problems[0]
	}
	if err != nil {
		return nil, err
	}
	p.Matches = matches
	return p, CheckStorage(ctx, conn, tables)
}

// InspectPublication is like CheckPublication, but returns all problems, at most one per table, takes no patterns, and does not run CheckStorage.
// Tables with a problem are omitted from p. If the publication is missing or cannot be read, err is set.
func InspectPublication(ctx context.Context, conn *pgx.Conn, name string, tables []Table) (p *Publication, problems []error, err error) {
	pub, err := readPublication(ctx, conn, name, tables)
	if err != nil {
		return nil, nil, err
	}
	if !pub.inserts {
		problems = append(problems, hint.Errorf("ALTER PUBLICATION "+pg.QuoteIdentifier(name)+" SET (publish = 'insert');", "publication %q does not publish inserts", name))
	}
	var ofCitus map[int]error
	if pub.hasCitus && len(tables) > 0 {
		if ofCitus, err = inspectCitus(ctx, conn, tables); err != nil {
			return nil, nil, err
		}
	}
	p = &Publication{Membership: Membership{publicationKey: pub.row}, Names: map[uint32]string{}, Updates: pub.updates}
	for i, t := range tables {
		found := &pub.tables[i]
		if t.matched && found.oid == 0 { // it was dropped a moment ago
			continue
		}
		if err := cmp.Or(ofCitus[i], found.check(pub, t)); err != nil {
			problems = append(problems, err)
			continue
		}
		if !t.matched {
			p.OIDs = append(p.OIDs, found.oid)
		}
		p.Names[found.oid] = t.Schema + "." + t.Name
		p.Membership[p.Names[found.oid]] = *found.rows
	}
	return p, problems, nil
}

// Unpublished returns the given tables that the publication does not include, or includes only through their schema. It fails if the
// publication excludes one, because that cannot be added.
func Unpublished(ctx context.Context, conn *pgx.Conn, name string, tables []Table) (missing []Table, err error) {
	pub, err := readPublication(ctx, conn, name, tables)
	if err != nil {
		return nil, err
	}
	for i, t := range tables {
		if pub.excludes(&pub.tables[i]) {
			return nil, pub.excludedError(t)
		}
		if pub.tables[i].rows == nil {
			missing = append(missing, t)
		}
	}
	return missing, nil
}

// cataloged is what the catalog says about a Table and how it is published.
type cataloged struct {
	oid               uint32 // 0 if the table does not exist
	kind, persistence string
	columns           []string
	unsent            map[string]string // maps each unpublished column to its attgenerated, which is "" for an ordinary column
	rows              *string           // fingerprint of the table's pg_publication_rel rows; nil if the publication does not list the table
	filtered          bool              // the publication has a row filter for the table
	bySchema          bool              // the publication includes the schema of the table or of a partition ancestor
	underRoot         bool              // the table's rows are published under the name of a partition ancestor
}

// tablesSQL returns one row per given table, in order, that says how it is published. A partition also counts as published, or as excluded, if an
// ancestor is.
const tablesSQL = `/* walferry:tables */ with p as (select *, to_jsonb(p)->>'pubgencols' as generated from pg_catalog.pg_publication p where pubname = $1),
	w as (select n, c.oid, relkind, relpersistence, to_jsonb(r) as r
		from unnest($2::name[], $3::name[]) with ordinality as w(schema, name, n) cross join p
		left join pg_catalog.pg_namespace s on nspname = schema
		left join pg_catalog.pg_class c on relnamespace = s.oid and relname = name
		left join pg_catalog.pg_publication_rel r on prrelid = c.oid and prpubid = p.oid),
	columns as (select n, json_agg(attname) as names, json_object_agg(attname, attgenerated) filter (where
			case jsonb_typeof(r->'prattrs') when 'array' then not r->'prattrs' @> to_jsonb(attnum)
			else attgenerated not in ('', coalesce(generated, '')) end) as unsent
		from w join pg_catalog.pg_attribute on attrelid = w.oid and attnum > 0 and not attisdropped cross join p group by n),
	above as (select n, string_agg(concat_ws('/', r.oid, r.xmin), ' ' order by r.oid) filter (where r.oid is not null) as rows,
			bool_or(pnpubid is not null) as by_schema, bool_or(to_jsonb(r)->>'prexcept' = 'true') as excluded,
			bool_or(pubviaroot and c.oid <> self and (puballtables or r.oid is not null or pnpubid is not null)) as under
		from (select n, oid as self, oid from w union select n, oid, pg_catalog.pg_partition_ancestors(oid) from w) a cross join p
		join pg_catalog.pg_class c on c.oid = a.oid
		left join pg_catalog.pg_publication_rel r on prrelid = c.oid and prpubid = p.oid
		left join pg_publication_namespace on pnnspid = relnamespace and pnpubid = p.oid group by n)
	select coalesce(w.oid, 0), coalesce(relkind::text, ''), coalesce(relpersistence::text, ''), names, unsent,
		case when excluded then null when puballtables then w.oid::text else rows end,
		r->>'prqual' is not null, coalesce(by_schema, false), coalesce(under, false)
	from w cross join p left join columns using (n) left join above using (n) order by n`

// readPublication reads a publication and the given tables from the catalog. It keeps the order of the tables.
func readPublication(ctx context.Context, conn *pgx.Conn, name string, tables []Table) (*publication, error) {
	p := &publication{name: name}
	err := prepared.QueryRow(ctx, conn, `/* walferry:publication */ select concat_ws('/', oid, xmin), pubinsert, pubviaroot,
		current_setting('server_version_num')::int, pubupdate, `+hasCitusSQL+` from pg_catalog.pg_publication where pubname = $1`, name).
		Scan(&p.row, &p.inserts, &p.viaRoot, &p.version, &p.updates, &p.hasCitus)
	if err == nil && len(tables) > 0 {
		sql := tablesSQL
		if p.version < 150000 { // Postgres 14 cannot publish schemas, and has no pg_publication_namespace
			sql = strings.Replace(sql, "with p as", "with pg_publication_namespace(pnnspid, pnpubid) as (select 0::oid, 0::oid where false), p as", 1)
		}
		schemas, names := split(tables)
		rows, _ := prepared.Query(ctx, conn, sql, name, schemas, names) // CollectRows returns any query error
		p.tables, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (t cataloged, err error) {
			return t, row.Scan(&t.oid, &t.kind, &t.persistence, &t.columns, &t.unsent, &t.rows, &t.filtered, &t.bySchema, &t.underRoot)
		})
	}
	switch {
	case errors.Is(err, pgx.ErrNoRows), err == nil && len(p.tables) != len(tables): // the publication is missing, or was dropped between the queries
		return nil, &hint.Error{Hint: "`walferry init` creates it", Reason: fmt.Sprintf("publication %q does not exist", name), Err: ErrNoPublication}
	case err != nil:
		return nil, fmt.Errorf("read publication %q and its tables: %w", name, err)
	}
	return p, p.readExclusions(ctx, conn)
}

// split returns the schemas and names of the tables as parallel slices, for SQL's unnest.
func split(tables []Table) (schemas, names []string) {
	for _, t := range tables {
		schemas, names = append(schemas, t.Schema), append(names, t.Name)
	}
	return schemas, names
}

// ErrNoTable is in the error for a configured table that does not exist.
var ErrNoTable = errors.New("the table does not exist")

// ErrNoPublication is in the error for a publication that does not exist.
var ErrNoPublication = errors.New("the publication does not exist")

// ErrUnpublished is in the error for a configured table that the publication does not contain.
var ErrUnpublished = errors.New("the table is not published")

// check makes sure that every insert into t, with all of its columns, is published under its own name.
func (c *cataloged) check(p *publication, t Table) error {
	name := pg.QuoteIdentifier(p.name)
	switch {
	case c.oid == 0:
		return &hint.Error{Hint: "`walferry init` creates it, or correct outbox.table", Reason: fmt.Sprintf("table %s does not exist", t), Err: ErrNoTable}
	case c.kind != "r" && c.kind != "p":
		return hint.Errorf("name the table that stores the rows in outbox.table", "%s is not a table: Postgres publishes only tables", t)
	case p.excludes(c):
		return p.excludedError(t)
	case c.kind == "p" && !p.viaRoot:
		return hint.Errorf("ALTER PUBLICATION "+name+" SET (publish_via_partition_root = true);",
			"publication %q would publish the partitions of %s under their own names", p.name, t)
	case c.persistence == "u":
		return unlogged(t, thenRepair, "table %s is unlogged", t)
	case c.underRoot:
		return hint.Errorf("name the partitioned table in outbox.table, instead of its partition",
			"publication %q publishes the rows of %s under the name of the table that it is a partition of", p.name, t)
	case c.rows == nil && c.bySchema: // if a table is published only through its schema, we cannot verify that it always was
		return hint.Errorf(fmt.Sprintf("ALTER PUBLICATION %s ADD TABLE %s;", name, t), "publication %q contains table %s only by its schema", p.name, t)
	case c.rows == nil && t.matched:
		return hint.Errorf("`walferry init` adds it. Then start walferry, and `walferry repair` publishes the rows that it has. "+
			"An event trigger can publish future tables as they are created (docs/guides/tenants.md)",
			"table %s matches a pattern of outbox and was written to, but publication %q does not contain it", t, p.name)
	case c.rows == nil:
		return &hint.Error{
			Hint:   fmt.Sprintf("ALTER PUBLICATION %s ADD TABLE %s; -- rows inserted before are not published by it", name, t),
			Reason: fmt.Sprintf("publication %q does not contain table %s", p.name, t),
			Err:    ErrUnpublished,
		}
	case c.filtered:
		return hint.Errorf(publishAll(name, t),
			"publication %q filters the rows of %s, what it leaves out would be lost", p.name, t)
	}
	for _, column := range t.Columns {
		generated, unsent := c.unsent[column]
		switch {
		case !slices.Contains(c.columns, column):
			return hint.Errorf("map the roles to the table's columns with outbox.columns, also if one was renamed with a backlog (docs/guides/migrations.md); it has: "+strings.Join(c.columns, ", "), "table %s has no column %q", t, column)
		case !unsent:
		case generated == "":
			return hint.Errorf(publishAll(name, t), "publication %q leaves out column %q of %s", p.name, column, t)
		case generated == "s" && p.version >= 180000:
			return hint.Errorf("ALTER PUBLICATION "+name+" SET (publish_generated_columns = stored);",
				"publication %q leaves out column %q of %s, which is generated", p.name, column, t)
		default:
			return hint.Errorf("use an ordinary column, and have a trigger or the writers fill it; since Postgres 18 stored generated columns can be published",
				"column %q of %s is generated, and Postgres does not publish it", column, t)
		}
	}
	return nil
}

// publishAll returns the SQL that removes a table's row filter and column list from a publication.
func publishAll(publication string, t Table) string {
	return fmt.Sprintf("BEGIN; ALTER PUBLICATION %[1]s DROP TABLE %[2]s; ALTER PUBLICATION %[1]s ADD TABLE %[2]s; COMMIT;", publication, t)
}

// storageSQL finds child tables whose rows do not appear in the WAL as rows of the given parents. These are inheritance children, and foreign or
// unlogged partitions. One level of inheritance is enough, because an intermediate table is either reported itself or among the given tables.
// Temporary tables are ignored, since only their own session sees them. The query avoids recursion, whose cost Postgres overestimates so much
// that it would JIT-compile every run.
const storageSQL = `/* walferry:storage */ with w as (select c.oid, schema, name from unnest($1::name[], $2::name[]) as w(schema, name)
		join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name),
	stored as (select w.oid as root, c.* from w join pg_catalog.pg_inherits on inhparent = w.oid join pg_catalog.pg_class c on c.oid = inhrelid
			where not relispartition and relpersistence <> 't' and c.oid not in (select oid from w)
		union all select w.oid, c.* from pg_catalog.pg_class c cross join lateral pg_catalog.pg_partition_ancestors(c.oid) a(oid) join w on w.oid = a.oid
			where relispartition and (relkind = 'f' or relkind = 'r' and relpersistence = 'u') and w.oid <> c.oid)
	select schema::text, name::text, nspname::text, relname::text, relispartition, relkind = 'f'
	from stored join w on w.oid = root join pg_catalog.pg_namespace s on s.oid = relnamespace
	order by schema, name, nspname, relname`

// CheckStorage verifies that no rows of the tables bypass replication by being stored in an inheritance child, or a foreign or unlogged partition.
func CheckStorage(ctx context.Context, conn *pgx.Conn, tables []Table) error {
	problems, err := InspectStorage(ctx, conn, tables)
	if err == nil && len(problems) > 0 {
		err = problems[0]
	}
	return err
}

// InspectStorage returns a problem for each inheritance child and each foreign or unlogged partition whose rows would bypass replication, and
// for each needed column that holds large objects.
func InspectStorage(ctx context.Context, conn *pgx.Conn, tables []Table) (problems []error, err error) {
	var root, part Table
	var partition, foreign bool
	schemas, names := split(tables)
	rows, _ := prepared.Query(ctx, conn, storageSQL, schemas, names) // ForEachRow returns any query error
	_, err = pgx.ForEachRow(rows, []any{&root.Schema, &root.Name, &part.Schema, &part.Name, &partition, &foreign}, func() error {
		problems = append(problems, storageError(root, part, partition, foreign))
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read where the outbox tables store their rows: %w", err)
	}
	large, err := inspectLargeObjects(ctx, conn, tables)
	return append(problems, large...), err
}

func storageError(root, part Table, partition, foreign bool) error {
	switch {
	case !partition:
		return hint.Errorf("name it in outbox as a table of its own, run `walferry init`, start walferry, and publish the rows that it already has: `walferry repair`; "+
			"or use partitions (PARTITION BY), which need none of this",
			"table %s inherits from %s: Postgres publishes its rows under its own name, or not at all", part, root)
	case foreign:
		return hint.Errorf(fmt.Sprintf("ALTER TABLE %s DETACH PARTITION %s;", root, part),
			"partition %s of %s is a foreign table: its rows are not in the WAL of this server", part, root)
	}
	return unlogged(part, thenRepair, "partition %s of %s is unlogged", part, root)
}

// CheckLogged fails for an unlogged table, which Postgres does not add to a publication.
func CheckLogged(ctx context.Context, conn *pgx.Conn, t Table) error {
	var isUnlogged bool
	err := conn.QueryRow(ctx, `/* walferry:logged */ select relpersistence = 'u' from pg_catalog.pg_class
		where relname = $2 and relnamespace = (select oid from pg_catalog.pg_namespace where nspname = $1)`, t.Schema, t.Name).Scan(&isUnlogged)
	if err != nil || !isUnlogged {
		return err
	}
	return unlogged(t, thenInit, "table %s is unlogged", t)
}

// The steps that follow once a table is logged.
const (
	thenInit   = "then run `walferry init` again"
	thenRepair = "then start walferry: `walferry repair` publishes the rows that the table already has"
)

func unlogged(t Table, nextStep, format string, args ...any) error {
	return hint.Errorf(fmt.Sprintf("ALTER TABLE %s SET LOGGED; -- %s", t, nextStep), format+": its rows are not in the WAL", args...)
}

// LockedError returns an error saying that a table cannot be read because it or one of its partitions is locked. The error lists the PIDs that hold
// or await the exclusive lock, since both block readers.
func LockedError(ctx context.Context, conn *pgx.Conn, table string) error {
	by := "another transaction"
	_ = conn.QueryRow(ctx, `/* walferry:locked */ select coalesce('pid ' || string_agg(distinct pid::text, ', '), $2) from pg_catalog.pg_locks
		where mode = 'AccessExclusiveLock' and database = (select oid from pg_catalog.pg_database where datname = current_database())
		and coalesce(pg_partition_root(relation), relation) = coalesce(pg_partition_root(to_regclass($1)), to_regclass($1))`, table, by).Scan(&by) // best effort
	return hint.Errorf("wait for the end of its transaction, or end it, and run the command again: "+
		"SELECT pid, xact_start, application_name, query FROM pg_catalog.pg_stat_activity",
		"table %s is locked by %s", table, by)
}

// publication is a row of pg_publication.
type publication struct {
	name             string
	row              string // "oid/xmin" of the pg_publication row, used to detect changes
	inserts, updates bool
	viaRoot          bool
	hasCitus         bool        // the database has that extension
	version          int         // server_version_num
	tables           []cataloged // catalog data of the requested tables
	includeSQL       string      // ends the exclusion of those tables; "" if none is excluded
}

// From Postgres 19 on, a publication FOR ALL TABLES may exclude tables with EXCEPT. They have rows in pg_publication_rel, like the tables that
// another publication includes. Neither an exclusion nor its end changes the row in pg_publication.

// exceptSQL returns a row if publication $1 is FOR ALL TABLES. It has the exclusions that do not concern the tables in $2.
const exceptSQL = `/* walferry:except */ select puballsequences, array(select format('TABLE ONLY %I.%I', nspname, relname)
		from pg_catalog.pg_publication_rel join pg_catalog.pg_class c on c.oid = prrelid join pg_catalog.pg_namespace s on s.oid = relnamespace
		where prpubid = p.oid and prrelid not in (select coalesce(pg_partition_root(id)::oid, id) from unnest($2::oid[]) as id) order by 1)
	from pg_catalog.pg_publication p where pubname = $1 and puballtables`

// readExclusions sets p.includeSQL if p excludes any of its requested tables.
func (p *publication) readExclusions(ctx context.Context, conn *pgx.Conn) error {
	var unpublished []uint32
	for _, t := range p.tables {
		if t.oid != 0 && t.rows == nil {
			unpublished = append(unpublished, t.oid)
		}
	}
	if len(unpublished) == 0 || p.version < 190000 {
		return nil
	}
	var sequences bool
	var others []string
	err := conn.QueryRow(ctx, exceptSQL, p.name, unpublished).Scan(&sequences, &others)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read what publication %q excludes: %w", p.name, err)
	}
	objects := "ALL TABLES"
	if len(others) > 0 {
		objects += " EXCEPT (" + strings.Join(others, ", ") + ")"
	}
	if sequences {
		objects += ", ALL SEQUENCES"
	}
	// The first ALTER changes no option. It renews the row in pg_publication, so that the next start finds the gap.
	p.includeSQL = fmt.Sprintf("BEGIN; ALTER PUBLICATION %[1]s SET (publish_via_partition_root = %[2]t); ALTER PUBLICATION %[1]s SET %[3]s; COMMIT;",
		pg.QuoteIdentifier(p.name), p.viaRoot, objects)
	return nil
}

// excludes reports whether EXCEPT names a table, or the table that it is a partition of.
func (p *publication) excludes(c *cataloged) bool {
	return p.includeSQL != "" && c.oid != 0 && c.rows == nil
}

// excludedError does not wrap ErrUnpublished, because no command ends an exclusion: other subscribers may depend on it.
func (p *publication) excludedError(t Table) error {
	return hint.Errorf(p.includeSQL+" -- run all of it, so that walferry notices the rows that were left out",
		"publication %q excludes table %s with EXCEPT", p.name, t)
}
