package checks

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/doctorchecks"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// rowsSQL returns for each table: whether row-level security applies to this role, how many rows were updated in it and its partitions, and the columns
// that an UPDATE may be meant for. Keys, generated columns and times that are always set are not among those.
const rowsSQL = `select n::int - 1, row_security_active(c.oid),
		(with recursive tree(relid) as (select c.oid union select inhrelid from pg_catalog.pg_inherits join tree on inhparent = relid where c.relkind = 'p')
			select sum(pg_stat_get_tuples_updated(relid))::bigint from tree),
		array(select attname::text from pg_catalog.pg_attribute join pg_catalog.pg_type t on t.oid = atttypid
			where attrelid = c.oid and attnum > 0 and attidentity = '' and attgenerated = '' and not (typcategory = 'D' and attnotnull)
			and not exists(select from pg_catalog.pg_constraint where conrelid = c.oid and contype = 'p' and attnum = any(conkey)) order by attnum),
		relkind = 'p'
	from unnest($1::name[], $2::name[]) with ordinality as w(schema, name, n)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name order by n`

// checkRows reports outbox tables whose rows are updated, hidden from walferry's role, or open to the web.
func (c *checker) checkRows(ctx context.Context) error {
	tables, published := c.DB.Tables()
	var schemas, names, hidden []string
	for _, t := range tables {
		schemas, names = append(schemas, t.Schema), append(names, t.Name)
	}
	var (
		i                    int
		secured, partitioned bool
		updates              int64
		columns              []string
	)
	rows, _ := c.Conn.Query(ctx, rowsSQL, schemas, names) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&i, &secured, &updates, &columns, &partitioned}, func() error {
		if secured {
			hidden = append(hidden, published[i].String())
		}
		if updates > 0 {
			explainsNothing := func(name string) bool { return tables[i].Columns.Index(name) >= 0 || name == config.OwnOrder }
			c.updated(published[i], updates, partitioned, slices.DeleteFunc(columns, explainsNothing))
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the statistics of the outbox tables: %w", err)
	}
	if len(hidden) > 0 {
		c.Add(finding.Note, "row-level security", fmt.Sprintf("applies to role %s in %s", c.settings.role, finding.Some(hidden)),
			"`walferry run` gets all rows, but repair, prune and the other commands that read the table refuse to work",
			fmt.Sprintf("ALTER ROLE %s BYPASSRLS;", pg.QuoteIdentifier(c.settings.role)))
	}
	found, err := c.InspectTables(ctx, c.DB, c.Conn)
	c.Take(found)
	return err
}

// updated reports that rows of a table were updated. The statistics do not name the columns, so it warns only if no unpublished column explains them.
func (c *checker) updated(t replication.Table, updates int64, partitioned bool, unpublished []string) {
	const name, why = "updated rows", "an event has the values of the INSERT: a payload that an UPDATE sets is never published"
	found := plural.Sprintf("rows of %s were updated %d time{|s}", t, updates)
	if len(unpublished) > 0 {
		c.Add(finding.Note, name, found,
			"that is harmless if only "+finding.Some(unpublished)+" changed. Otherwise consumers have the former content")
		return
	}
	reset := "SELECT pg_catalog.pg_stat_reset_single_table_counters(%s::regclass);"
	if partitioned {
		reset = "SELECT pg_catalog.pg_stat_reset_single_table_counters(relid) FROM pg_catalog.pg_partition_tree(%s);"
	}
	c.Add(finding.Warning, name, found, why,
		"let the service write each row complete, in one INSERT. With the audit on, `walferry status` names the periods of changed rows",
		"once the updated rows are deleted:", fmt.Sprintf(reset, pg.QuoteLiteral(t.String())))
}

// checkSlotAge reports a slot that is older than its publication.
func (c *checker) checkSlotAge(ctx context.Context) error {
	if c.publication == nil || c.timelines == nil {
		return nil // an earlier check has reported on them
	}
	const name, why = "slot and publication", "`walferry run` stops at the first change that is older than the publication"
	ctx, cancel := context.WithTimeout(ctx, doctorchecks.Timeout/3)
	defer cancel()
	switch err := wal.CheckSlotAge(ctx, c.DB, false); {
	case errors.Is(err, hint.ErrOlderSlot):
		c.failToRecover(name, why, err)
	case err != nil:
		c.Add(finding.Note, name, finding.Line(err), why)
	}
	return nil
}
