package poll

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/replication"
)

// releasedSQL selects the unique indexes in which a mark may make room for another row. $1 says that rows are deleted, $2 has the columns that a
// mark sets, and $3 those that identify a row. An index with one of the latter, or with a counter, refuses no later event.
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

// diagnoseUnique notes the indexes by which a row that is published, but still pending, may suppress the next event of its key.
func (t *Table) diagnoseUnique(ctx context.Context, conn *pgx.Conn) (found finding.List) {
	if !t.Progress.Marks() {
		return nil
	}
	marked := []string{t.Progress.Column, t.Progress.SentAt}
	identifying := []string{t.id(), t.order()}
	rows, _ := conn.Query(ctx, t.releasedSQL(), t.deletes(), marked, identifying) // CollectRows returns the error
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		found.Add(finding.Note, "unique", "the indexes of table "+t.SQLName()+" were not checked", err.Error())
	}
	for i, name := range names {
		names[i] = replication.QuoteIdentifier(name)
	}
	if len(names) > 0 {
		found.Add(finding.Note, "unique", "unique index "+finding.Some(names)+" of table "+t.SQLName()+" may refuse an event while an earlier row is pending",
			"that row may be published already, so consumers never learn of a change that ON CONFLICT DO NOTHING drops",
			"insert a row for each event, without ON CONFLICT and the index; or use DO UPDATE with a new id (docs/guides/polling.md)")
	}
	return found
}
