package commands

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/table"
)

// ClockSkew is how much the clocks of this host, the bridge's host, Postgres and the brokers may differ.
const ClockSkew = 10 * time.Minute

// Dating has the SQL that tells when the rows of one table were written.
type Dating struct {
	outbox config.Outbox
	// AgeType is "" if the role can read no column with the age of a row.
	database.AgeType
	// Rewritten is a condition: the row's xmin is that of an ALTER TABLE, and so says nothing about its event.
	Rewritten string
}

// datingSQL returns the type of column $2 of table $1, and the transactions that may have rewritten the table or a partition. Such a
// transaction gives it a new file, and changes a column or makes a new TOAST table.
func datingSQL() string {
	return `/* walferry:dating */ select
		coalesce((select ` + database.AgeTypeSQL + `
			from pg_catalog.pg_attribute join pg_catalog.pg_type t on t.oid = atttypid
			where attrelid = to_regclass($1) and attname = $2 and has_column_privilege(attrelid, attnum, 'SELECT')), ''),
		array(select distinct a.xmin::text
			from pg_catalog.pg_class c join pg_catalog.pg_attribute a on attrelid in (c.oid, c.reltoastrelid)
			where c.oid = any(` + table.Tree("to_regclass($1)") + `) and c.relfilenode not in (0, c.oid))::text`
}

// ReadDating returns the Dating of the table of q.
func ReadDating(ctx context.Context, snapshot *table.Snapshot, outbox config.Outbox, q table.Query) (Dating, error) {
	d := Dating{outbox: outbox}
	name := database.Published(q.Table).String()
	var rewriters string
	err := snapshot.With(func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, datingSQL(), name, database.AgeOf(outbox, time.Time{}).Column).Scan(&d.AgeType, &rewriters)
	})
	if err != nil {
		return d, fmt.Errorf("look up what tells the age of the rows of %s: %w", name, err)
	}
	d.Rewritten = "t.xmin = any(" + pg.QuoteLiteral(rewriters) + "::xid[])"
	return d, nil
}

// age returns the conditions that compare the rows with a time. Both are false for a table that has no dates.
func (d Dating) age(cutoff time.Time) database.Age {
	byID := d.outbox.TimeColumn == ""
	switch d.AgeType {
	case "uuid":
		if byID {
			return database.AgeOfUUID(d.outbox, cutoff)
		}
	case "text", "character varying", "character":
		if byID {
			return database.AgeOf(d.outbox, cutoff)
		}
	case "timestamp with time zone", "timestamp without time zone", "date":
		return database.AgeOf(d.outbox, cutoff)
	}
	return database.Age{Dated: "false", Old: "false"}
}

// Dated is the condition that a row has an age.
func (d Dating) Dated() string { return d.age(time.Time{}).Dated }

// Before is the condition that a row's age is before a time. It is never NULL.
func (d Dating) Before(at time.Time) string { return "((" + d.age(at).Old + ") is true)" }

// MaybeBefore is like Before, but also holds for a local time that is before at in some time zone.
func (d Dating) MaybeBefore(at time.Time) string {
	if d.LacksZone() {
		at = at.Add(audit.MaxAheadOfUTC)
	}
	return d.Before(at)
}

// WrittenBefore is like Before, but a local time must be before at in every time zone, and a date with its whole day.
func (d Dating) WrittenBefore(at time.Time) string { return d.Before(d.LowestAge(at)) }

// HasAge reports whether the table has a column whose type can tell the age of a row.
func (d Dating) HasAge() bool { return d.Dated() != "false" }

// NotBefore is the opposite of Before, in a form that can use an index. So it also holds for rows without an age,
// except for the few UUIDs of other versions that sort before the time.
func (d Dating) NotBefore(at time.Time) string {
	age := d.age(at)
	column := "t." + pg.QuoteIdentifier(age.Column)
	switch {
	case d.outbox.TimeColumn != "":
		return fmt.Sprintf("not (%s) or %s is null", age.Old, column)
	case d.AgeType == "uuid":
		return column + " >= " + age.Limit
	}
	return "not " + d.Before(at)
}
