package delivery

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/table"
)

// unchangedPart says which rows of a part without a counted UPDATE may still differ from what was published.
type unchangedPart struct {
	// renumberedUntil is above the IDs of the rows that a rewrite, or an UPDATE that Postgres has forgotten, has written.
	renumberedUntil uint64
	// alteredUntil is above the IDs of the rows from before a column of their topic was altered.
	alteredUntil uint64
}

// alteredSQL returns the last transaction that has altered a column, or 0, for each table in $1 with its column in $2.
// A column that takes the name of another changes the values of rows without writing them. So does a renamed label of an
// enum, whose creation the dependency of its array type dates. The result is NULL if the column is missing.
func alteredSQL() string {
	return `/* walferry:altered */ select relid, case when a.attnum is not null then greatest(
			case when a.xmin = born.xmin then 0 else ` + table.FullXID("a.xmin", "x.n") + ` end,
			(select max(` + table.FullXID("e.xmin", "x.n") + `)
				from pg_catalog.pg_type t join pg_catalog.pg_enum e on enumtypid in (t.oid, t.typbasetype)
				where t.oid = a.atttypid and exists (select from pg_catalog.pg_depend d
					where classid = 'pg_catalog.pg_type'::regclass and refobjid = enumtypid and deptype = 'i' and not d.xmin = e.xmin))) end
		from unnest($1::oid[], $2::text[]) as w(relid, name)
			left join pg_catalog.pg_attribute born on born.attrelid = relid and born.attnum = -1
			left join pg_catalog.pg_attribute a on a.attrelid = relid and a.attname = name,
			` + nextSQL + ` as x(n)`
}

// inspect sets l.parts. The streak of a slot must have looked at the catalog just before.
func (l *topicLoss) inspect(ctx context.Context, conn *pgx.Conn, s *Streak) error {
	if l == nil {
		return nil
	}
	var names, columns []string
	var relations []uint32
	for name, t := range l.tables {
		if len(t.columns) > 0 || l.routing.Since > 0 {
			names = append(names, name)
		}
		for _, column := range t.columns {
			relations = append(relations, s.Tables[name].OID)
			columns = append(columns, column)
		}
	}
	rows, _ := conn.Query(ctx, partsSQL(), names, s.publication) // CollectRows returns the error
	now, err := pgx.CollectRows(rows, pgx.RowToStructByName[catalogRow])
	if err != nil {
		return fmt.Errorf("look up changes of the outbox tables: %w", err)
	}
	var relation uint32
	var by *uint64
	altered := map[uint32]uint64{}
	lacksColumn := map[uint32]bool{}
	rows, _ = conn.Query(ctx, alteredSQL(), relations, columns) // ForEachRow returns the error
	_, err = pgx.ForEachRow(rows, []any{&relation, &by}, func() error {
		if by == nil {
			lacksColumn[relation] = true
		} else {
			altered[relation] = max(altered[relation], *by)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("look up changes of the columns that topics are made of: %w", err)
	}
	for _, name := range names {
		if lacksColumn[s.Tables[name].OID] {
			delete(l.tables, name)
		}
	}
	l.setParts(s, now, altered)
	return nil
}

// setParts compares the catalog with what is recorded. altered has the results of alteredSQL, by the table's OID.
func (l *topicLoss) setParts(s *Streak, now []catalogRow, altered map[uint32]uint64) {
	l.parts = map[uint32]unchangedPart{}
	changed := map[string]bool{}
	for i := range now {
		row := &now[i]
		followed, isFollowed := s.parts[row.OID] // polling follows none
		updated := row.Updated || followed.Updated || s.marked[row.Table]
		untouched := row.Original && row.Counting == l.routing.Counting
		hasHistory := untouched || isFollowed
		if updated || !hasHistory {
			changed[row.Table] = true
			continue
		}
		var p unchangedPart
		if !untouched {
			p.renumberedUntil = followed.Rewritten.Until
		}
		if by := altered[row.Root]; by != 0 {
			p.alteredUntil = s.extendChange(change{}, by, row.Next).Until
		}
		if p != (unchangedPart{}) {
			changed[row.Table] = true
		}
		l.parts[row.OID] = p
	}
	l.changed = slices.Sorted(maps.Keys(changed))
}

// partsRelyingOnCounts returns the parts, by OID, whose rows keep their proof only because no update was counted.
func (l *topicLoss) partsRelyingOnCounts() map[uint32]uint64 {
	if l == nil {
		return nil
	}
	parts := map[uint32]uint64{}
	for oid, p := range l.parts {
		parts[oid] = p.renumberedUntil
	}
	return parts
}
