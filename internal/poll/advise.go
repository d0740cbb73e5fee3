package poll

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/replication"
)

// ReadServer is replication.ReadServer for polling, which needs no logical WAL.
// It leaves Timeline 0: some providers refuse the functions of the WAL.
func ReadServer(ctx context.Context, conn *pgx.Conn) (s replication.Server, err error) {
	var standby bool
	err = conn.QueryRow(ctx, `select (select system_identifier::text from pg_control_system()), current_setting('server_version_num')::int,
		current_database()::text, pg_is_in_recovery()`).Scan(&s.SystemID, &s.Version, &s.Database, &standby)
	switch {
	case err != nil:
		return s, fmt.Errorf("read the server's settings: %w", err)
	case s.Version < 140000:
		return s, hint.Errorf("walferry needs Postgres 14 or later", "the server is Postgres %d", s.Version/10000)
	case standby:
		return s, replication.ErrInRecovery
	}
	return s, nil
}

// Advise returns warnings about a table that can be polled. Call Inspect first.
func (d *Database) Advise(ctx context.Context, conn *pgx.Conn, t *Table) (found finding.List) {
	name := t.SQLName()
	if indexed, err := t.indexed(ctx, conn); err != nil {
		found.Add(finding.Warning, "index", "it is unknown whether table "+name+" has the index for polling", t.explain(conn, err).Error())
	} else if !indexed {
		how := "CONCURRENTLY"
		if t.Kind == "p" { // Postgres refuses it for a partitioned table
			how = ""
		}
		found.Add(finding.Warning, "index", "table "+name+" has no index for its rows that are not delivered",
			"each poll reads the whole table, or sorts all rows that wait", t.DDL().IndexSQL(how))
	}
	if wrong, _ := t.CheckOrder(ctx, conn); wrong != nil { // only a new deployment is refused
		found.Add(finding.Warning, "order", wrong.Reason, "consumers may end with an old state", wrong.Hint)
	}
	if !t.Progress.Marks() && !t.StampsAll {
		found.Add(finding.Note, "trigger", "trigger "+stampTrigger+" of table "+name+" does not fire with session_replication_role = replica",
			"a row that such a session inserts with an old value in "+t.Progress.Column+" is not published",
			append(strings.Split(t.DDL().StampSQL(), "\n"), "then `walferry repair` publishes such rows")...)
	}
	if d.Notify != "" && !t.Notifies {
		found.Add(finding.Note, "notify", "table "+name+" has no trigger "+notifyTrigger,
			"unless the services send the NOTIFY, its rows wait for poll.interval", strings.Split(t.DDL().NotifySQL(d.Notify), "\n")...)
	}
	return found
}

// indexed asks the planner whether it can find the pending rows without reading
// others, and sort them without reading all.
func (t *Table) indexed(ctx context.Context, conn *pgx.Conn) (bool, error) {
	plan := func(rest string) (string, error) {
		rows, err := runWithRolePath(ctx, conn, reading+alongIndex+"explain (format yaml) select t.xmin from "+t.from()+rest)
		if err != nil {
			return "", err
		}
		return string(rows[0][0]), nil
	}
	const filter = " Filter: "
	if !t.Progress.Marks() { // Fits has found the index of the order column
		found, err := plan(" where " + column(t.Progress.Column) + " = '1'")
		return !strings.Contains(found, filter), err
	}
	where := " where " + t.unmarked("t.")
	sorted, err := plan(where + " order by " + column(t.order()) + " limit 1")
	if err != nil || strings.Contains(sorted, `Node Type: "Sort"`) {
		return false, err
	}
	if !strings.Contains(sorted, filter) || !t.Columns[t.order()].Partial {
		return !strings.Contains(sorted, filter), nil
	}
	// While most rows are pending, the planner may prefer an index of all rows.
	found, err := plan(where)
	return !strings.Contains(found, filter), err
}

// bloated is the number of dead rows from which on diagnoseTable warns, if they
// are also a fifth of the table.
const bloated = 10_000

// countingTime returns how long diagnoseTable may count the rows of one table.
// It leaves time for the other tables and checks.
func (d *Database) countingTime(ctx context.Context) time.Duration {
	const usual = 3 * time.Second
	deadline, ok := ctx.Deadline()
	if !ok {
		return usual
	}
	left := min(time.Until(deadline), 24*time.Hour) // statement_timeout has an upper limit
	share := max(usual, left/time.Duration(len(d.Tables)+1))
	return max(min(share, left/2), time.Millisecond) // 0 would mean no limit
}

// diagnoseTable returns the findings of Advise, and those that only doctor
// needs, because they are slow or temporary.
func (d *Database) diagnoseTable(ctx context.Context, conn *pgx.Conn, t *Table) finding.List {
	found, name := d.Advise(ctx, conn, t), t.SQLName()
	found.Take(t.diagnoseUnique(ctx, conn))
	var dead, live int64
	err := conn.QueryRow(ctx, `select coalesce(sum(n_dead_tup), 0)::bigint, coalesce(sum(n_live_tup), 0)::bigint from pg_stat_all_tables
		where relid = $1 or relid in (select relid from pg_partition_tree($1::oid))`, t.OID).Scan(&dead, &live)
	switch {
	case err != nil:
		found.Add(finding.Warning, "bloat", "the dead rows of table "+name+" are unknown", err.Error())
	case dead >= bloated && dead > live/5:
		found.Add(finding.Warning, "bloat", fmt.Sprintf("table %s has about %s dead rows, and %s live ones", name, humanize.Comma(dead), humanize.Comma(live)),
			"polls step over them until VACUUM removes them, which it cannot do while an older transaction or slot exists",
			"SELECT pid, xact_start FROM pg_catalog.pg_stat_activity WHERE backend_xmin IS NOT NULL ORDER BY pg_catalog.age(backend_xmin) DESC LIMIT 3;", "VACUUM "+name+";")
	default:
		found.OK("bloat", "table %s has about %s dead rows", name, humanize.Comma(dead))
	}
	if n, err := t.HeldBack(ctx, conn); err != nil {
		found.Add(finding.Warning, "where", "it is unknown how many rows of table "+name+" are held back", err.Error())
	} else if t.Progress.Where != "" {
		found.OK("where", "progress.where holds back %s row{|s} of table %s", n, name)
	}
	if p := t.Progress; p.By == config.ByStatus || t.deletes() && p.Column != "" {
		query := fmt.Sprintf("SELECT %s, count(*) FROM %s GROUP BY 1;", pg.QuoteIdentifier(p.Column), name)
		timeout := fmt.Sprintf("set local statement_timeout = %d;", d.countingTime(ctx).Milliseconds())
		n, err := t.count(ctx, conn, timeout, "("+t.At(Place{}).unsent()+" or "+t.At(Place{}).Delivered()+") is not true")
		if err != nil {
			found.Add(finding.Note, "status", "it is unknown whether table "+name+" has rows with another status", err.Error(),
				query, "or give `walferry doctor` a longer --timeout")
		} else if n > 0 {
			found.Add(finding.Warning, "status", plural.Sprintf("%s row{|s} of table %s {is|are} neither pending nor sent", n, name), "they are never published",
				query,
				"if they are to be published, add their status to progress.pending, or set progress.null_is_pending")
		}
	}
	return found
}

// releasedSQL returns the query for the indexes of diagnoseUnique: those in
// which a mark may make room for another row. $1 says that rows are deleted, $2
// has the columns that a mark sets, and $3 those that identify a row. An index
// with one of the latter, or with a counter, refuses no later event.
func (t *Table) releasedSQL() string {
	return `select c.relname::text from ` + t.tree() + `
		join pg_catalog.pg_index i on i.indrelid = tree.relid
		join pg_catalog.pg_class c on c.oid = i.indexrelid
		join pg_catalog.pg_attribute a on a.attrelid = i.indrelid and a.attnum > 0 and not a.attisdropped,
		lateral (select a.attnum = any(i.indkey[0:i.indnkeyatts - 1]) as in_key,
			coalesce(i.indpred, i.indexprs) is not null and exists (select from pg_catalog.pg_depend
				where classid = c.tableoid and objid = c.oid and refobjid = a.attrelid and refobjsubid = a.attnum) as in_expression,
			a.attidentity <> '' or exists (select from pg_catalog.pg_attrdef
				where adrelid = a.attrelid and adnum = a.attnum and pg_get_expr(adbin, adrelid) like 'nextval(%') as counts,
			a.attname = any($2::text[]) as marked,
			a.attname = any($3::text[]) as identifies) col
		where i.indisunique and not c.relispartition
		group by c.oid, c.relname
		having ($1::boolean or bool_or(marked and (in_key or in_expression))) and not bool_or(in_key and (identifies or counts))
		order by 1`
}

// diagnoseUnique reports unique indexes that can make a service drop an event.
// Between its publishing and its mark, a row is still pending. Such an index
// may then refuse the next event of the same key.
func (t *Table) diagnoseUnique(ctx context.Context, conn *pgx.Conn) (found finding.List) {
	if !t.Progress.Marks() {
		return nil
	}
	marked := []string{t.Progress.Column, t.Progress.SentAt}
	identifying := []string{t.id(), t.order()}
	// CollectRows returns the error.
	rows, _ := conn.Query(ctx, t.releasedSQL(), t.deletes(), marked, identifying)
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		found.Add(finding.Note, "unique", "the indexes of table "+t.SQLName()+" were not checked", err.Error())
	}
	for i, name := range names {
		names[i] = pg.QuoteIdentifier(name)
	}
	if len(names) > 0 {
		found.Add(finding.Note, "unique", "unique index "+finding.Some(names)+" of table "+t.SQLName()+" may refuse an event while an earlier row is pending",
			"that row may be published already, so consumers never learn of a change that ON CONFLICT DO NOTHING drops",
			"insert a row for each event, without ON CONFLICT and the index; or use DO UPDATE with a new id (docs/guides/polling.md)")
	}
	return found
}
