package starter

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/quote"
	"github.com/walferry/walferry/replication"
)

// column is what the catalog says of a column.
type column struct {
	Name     string
	Kind     string // the output function of its type without "out", which a domain shares with its base type: text, jsonb, oid, …
	Nullable bool
	Counted  bool // a sequence fills it
	Key      bool // it is the primary key
	KeyPart  bool // it is one of several columns of the primary key
}

// columnsSQL leaves out generated columns, which Postgres does not publish by default.
const columnsSQL = `/* walferry:columns */ select attname::text, regexp_replace(typoutput::text, '_?out$', ''), not (attnotnull or typnotnull),
		attidentity <> '' or pg_get_expr(adbin, adrelid) like 'nextval(%' is true,
		exists(select from pg_catalog.pg_constraint where conrelid = c.oid and contype = 'p' and conkey = array[attnum]),
		exists(select from pg_catalog.pg_constraint where conrelid = c.oid and contype = 'p' and attnum = any(conkey) and cardinality(conkey) > 1)
	from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
	join pg_catalog.pg_attribute on attrelid = c.oid and attnum > 0 and attgenerated = '' join pg_catalog.pg_type t on t.oid = atttypid
	left join pg_catalog.pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
	where nspname = $1 and relname = $2 and relkind in ('r', 'p') order by attnum`

// readColumns returns the columns of a table. It needs no right on the table.
func readColumns(ctx context.Context, conn *pgx.Conn, t replication.Table) ([]column, error) {
	rows, _ := conn.Query(ctx, columnsSQL, t.Schema, t.Name) // CollectRows returns the error
	columns, err := pgx.CollectRows(rows, pgx.RowToStructByPos[column])
	if err != nil {
		return nil, fmt.Errorf("read the columns of table %s: %w", t, err)
	}
	if len(columns) == 0 {
		return nil, missing(ctx, conn, t)
	}
	return columns, nil
}

// missing returns the error for a table that does not exist. It names the tables of any schema whose names are similar.
func missing(ctx context.Context, conn *pgx.Conn, t replication.Table) error {
	all, err := replication.MatchTables(ctx, conn, "", []string{"*.*"})
	if err != nil {
		return err
	}
	var same, similar []string
	want := simplified(t.Name)
	for _, m := range all {
		switch name, flag := simplified(m.Name), quote.Command("--table %s", m.Schema+"."+m.Name); {
		case name == want:
			same = append(same, flag)
		case config.IsNear(name, want), want != "" && strings.Contains(name, want):
			similar = append(similar, flag)
		}
	}
	next := "correct --table, or leave it out: `walferry init` creates a table"
	if near := slices.Concat(same, similar); len(near) > 0 {
		next = "did you mean " + strings.Join(near[:min(len(near), 5)], " or ") + "?"
	}
	return hint.Errorf(next, "table %s does not exist", t)
}

// simplified returns a name without what conventions and quoting add to it.
func simplified(name string) string {
	return strings.NewReplacer("_", "", "-", "", `"`, "", "*", "").Replace(strings.ToLower(name))
}

// sample returns values of a column from some rows, without NULL. It returns none if the table cannot be read.
func sample(ctx context.Context, conn *pgx.Conn, t replication.Table, column string) []string {
	rows, _ := conn.Query(ctx, fmt.Sprintf(`/* walferry:sample */ select distinct value from (select %s::text as value from %s limit 1000) as some_rows
		where octet_length(value) < 10000`, replication.QuoteIdentifier(column), t))
	values, _ := pgx.CollectRows(rows, pgx.RowTo[string]) // the names of the columns decide then
	return values
}
