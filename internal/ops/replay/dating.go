package replay

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// dating has the SQL that tells when the rows of one table were written.
type dating struct {
	outbox config.Outbox
	// ageType is the type of the column with the age of a row. It is "" if the role can read no such column.
	ageType string
	// rewritten is a condition: the row's xmin is that of an ALTER TABLE, and so says nothing about its event.
	rewritten string
}

// datingSQL returns the type of column $2 of table $1, and the transactions that may have rewritten the table or a partition. Such a
// transaction gives it a new file, and changes a column or makes a new TOAST table.
func datingSQL() string {
	return `/* walferry:dating */ select
		coalesce((select coalesce(nullif(typbasetype, 0), t.oid)::regtype::text
			from pg_catalog.pg_attribute join pg_catalog.pg_type t on t.oid = atttypid
			where attrelid = to_regclass($1) and attname = $2 and has_column_privilege(attrelid, attnum, 'SELECT')), ''),
		array(select distinct a.xmin::text
			from pg_catalog.pg_class c join pg_catalog.pg_attribute a on attrelid in (c.oid, c.reltoastrelid)
			where c.oid = any(` + table.Tree("to_regclass($1)") + `) and c.relfilenode not in (0, c.oid))::text`
}

func readDating(ctx context.Context, snapshot *table.Snapshot, outbox config.Outbox, q table.Query) (dating, error) {
	d := dating{outbox: outbox}
	name := database.Published(q.Table).String()
	var rewriters string
	err := snapshot.With(func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, datingSQL(), name, database.AgeOf(outbox, time.Time{}).Column).Scan(&d.ageType, &rewriters)
	})
	if err != nil {
		return d, fmt.Errorf("look up what tells the age of the rows of %s: %w", name, err)
	}
	d.rewritten = "t.xmin = any(" + replication.QuoteLiteral(rewriters) + "::xid[])"
	return d, nil
}

// age returns the conditions that compare the rows with a time. Both are false for a table that has no dates.
func (d dating) age(cutoff time.Time) database.Age {
	byID := d.outbox.TimeColumn == ""
	switch d.ageType {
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

// dated is the condition that a row has an age.
func (d dating) dated() string { return d.age(time.Time{}).Dated }

// before is the condition that a row's age is before a time. It is never NULL.
func (d dating) before(at time.Time) string { return "((" + d.age(at).Old + ") is true)" }

// The largest offsets of time zones.
const (
	maxBehindUTC  = 12 * time.Hour
	maxAheadOfUTC = 14 * time.Hour
)

// lacksZone reports whether the age is a local time. Each writer chooses its own time zone, so the server's setting does not tell which.
func (d dating) lacksZone() bool {
	return d.ageType == "timestamp without time zone" || d.ageType == "date"
}

// maybeBefore is like before, but also holds for a local time that is before at in some time zone.
func (d dating) maybeBefore(at time.Time) string {
	if d.lacksZone() {
		at = at.Add(maxAheadOfUTC)
	}
	return d.before(at)
}

// writtenBefore is like before, but a local time must be before at in every time zone, and a date with its whole day.
func (d dating) writtenBefore(at time.Time) string {
	if d.lacksZone() {
		at = at.Add(-maxBehindUTC)
	}
	if d.ageType == "date" {
		at = at.Truncate(24 * time.Hour)
	}
	return d.before(at)
}

// commitTimeSQL is the commit time of a row's xmin, or NULL.
func commitTimeSQL(snapshot *table.Snapshot) string {
	if !snapshot.CommitTimes {
		return "null::timestamptz"
	}
	return "pg_xact_commit_timestamp(t.xmin)"
}

func timeSQL(at time.Time) string {
	return "timestamptz " + replication.QuoteLiteral(at.UTC().Format(time.RFC3339Nano))
}
