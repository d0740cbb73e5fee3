package cascades

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/table"
)

// cascade is a foreign key through which a DELETE reaches an outbox table.
// All names are quoted.
type cascade struct {
	// From is the table of the DELETE, and Reached the outbox table.
	From, Reached string

	// Key is the foreign key as it was created, on the table Owner.
	Key, Owner string
}

func (c cascade) String() string {
	return fmt.Sprintf("a DELETE from table %s would also delete rows of outbox table %s, which may be unsent: foreign key %s has ON DELETE CASCADE",
		quote.Text(c.From), quote.Text(c.Reached), quote.Text(c.Key))
}

func (c cascade) dropSQL() string {
	return quote.SQL("ALTER TABLE " + c.Owner + " DROP CONSTRAINT " + c.Key)
}

// reachedSQL begins a query. Its table has each relation that a DELETE reaches,
// from the tables that a condition on pg_class selects. fk is 0 for those tables and their partitions.
//
// It follows the triggers that carry out a cascade, which a key lacks if it is NOT ENFORCED.
func reachedSQL(tables string) string {
	return `with recursive reached(start, relation, fk) as (
		select c.oid, part, 0::oid
		from pg_class c join pg_namespace s on s.oid = relnamespace, unnest(` + table.Tree("c.oid") + `) as part
		where ` + tables + `
		union select start, part, fk.oid
		from reached join pg_trigger on tgrelid = relation and tgfoid = '"RI_FKey_cascade_del"'::regproc and tgenabled <> 'D'
			join pg_constraint fk on fk.oid = tgconstraint, unnest(` + table.Tree("fk.conrelid") + `) as part)`
}

// intoOutboxesSQL follows reachedSQL, and returns the cascades as JSON.
// Postgres copies a foreign key for each partition on either side.
var intoOutboxesSQL = `, origins(start, relation, fk) as (
		select * from reached where fk <> 0 and ` + isOutboxSQL("relation") + `
		union select start, relation, conparentid from origins join pg_constraint on oid = fk where conparentid <> 0)
	select coalesce(json_agg(found order by "from", reached, key), '[]') from (
		select distinct start::regclass::text as "from", coalesce(pg_partition_root(relation), relation)::regclass::text as reached,
			quote_ident(conname) as key, conrelid::regclass::text as owner
		from origins join pg_constraint on oid = fk and conparentid = 0) found`

// maxReported is how many cascades Review reports. A pattern may match thousands of tables.
const maxReported = 10

// Review reports the cascades at which pruning would stop. Resolve the patterns first.
// It leaves out the tables from which a poller deletes, because that refuses to start.
func Review(ctx context.Context, conn *pgx.Conn, settings database.Settings) (found finding.List, _ error) {
	var pruned []string
	for _, t := range settings.Database.Outbox {
		if t.Progress.By != config.ByDelete {
			pruned = append(pruned, pg.QuoteLiteral(t.Table))
		}
	}
	if pruned == nil {
		return nil, nil
	}
	status := finding.Note
	if settings.Database.Keep > 0 {
		status = finding.Warning
	}
	cascades, err := NewGuard(settings).cascades(ctx, conn, "nspname || '.' || relname in ("+strings.Join(pruned, ", ")+")")
	for _, c := range cascades[:min(len(cascades), maxReported)] {
		found.Add(status, "cascade", c.String(), "`walferry prune` and the option keep refuse to delete its rows", c.dropSQL()+";")
	}
	return found, err
}
