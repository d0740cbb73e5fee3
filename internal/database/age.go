package database

import (
	"cmp"
	"fmt"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/pg"
)

// Age has the SQL conditions that compare the rows of an outbox table with a time.
type Age struct {
	Column string // tells a row's age; it is not quoted
	Dated  string // the row has an age
	Old    string // the row is from before the time
	// Limit is the value of the column at the time, which an index can search for. An id must have the type uuid for that.
	Limit string
	// Expired is a condition on the string `bound`, a partition's upper bound: the partition can only hold old rows.
	Expired string
}

// AgeOf returns the conditions for a table.
func AgeOf(outbox config.Outbox, cutoff time.Time) Age {
	age := Age{Column: cmp.Or(outbox.TimeColumn, outbox.Columns[decode.RoleID])}
	column := pg.QuoteIdentifier(age.Column)
	if outbox.TimeColumn != "" {
		limit := "timestamptz " + pg.QuoteLiteral(cutoff.UTC().Format(time.RFC3339Nano))
		age.Limit = limit
		age.Dated = column + " is not null"
		age.Old = column + " < " + limit
		age.Expired = "bound::timestamptz <= " + limit
		return age
	}
	// A UUIDv7 begins with 48 bits of milliseconds, and then its version (RFC 9562, 5.7). Other UUIDs may begin with anything.
	ms := max(cutoff.UnixMilli(), 0)
	age.Limit = fmt.Sprintf("uuid '%012x%020d'", ms, 0)
	before := fmt.Sprintf(` collate "C" < '%08x-%04x'`, ms>>16, ms&0xffff)
	age.Dated = column + `::text like '________-____-7___-____-____________'`
	age.Old = age.Dated + " and lower(" + column + "::text)" + before
	age.Expired = `bound like '________-%' and lower(bound)` + before
	return age
}

// AgeOfUUID is AgeOf for a table without a time column, whose id has the type uuid. Its conditions do not convert each id to text.
func AgeOfUUID(outbox config.Outbox, cutoff time.Time) Age {
	age := AgeOf(outbox, cutoff)
	column := pg.QuoteIdentifier(age.Column)
	age.Dated = "get_byte(pg_catalog.uuid_send(" + column + "), 6) >> 4 = 7"
	age.Old = column + " < " + age.Limit + " and " + age.Dated
	return age
}

// AgeType is the name of the type that tells the age of a row, such as "date".
type AgeType string

// AgeTypeSQL is an expression for the AgeType of the row t of pg_type. A domain has the output function of its base type.
const AgeTypeSQL = `case typoutput::text
	when 'timestamptz_out' then 'timestamp with time zone' when 'timestamp_out' then 'timestamp without time zone' when 'date_out' then 'date'
	else coalesce(nullif(typbasetype, 0), t.oid)::regtype::text end`

// LacksZone reports whether the age is a local time. Each writer chooses its own time zone, so the server's setting does not tell which.
func (t AgeType) LacksZone() bool { return t == "timestamp without time zone" || t == "date" }

// LowestAge returns the lowest age, read as UTC, of a row that is written at a time. So a row with a lower age is older in every time zone.
func (t AgeType) LowestAge(at time.Time) time.Time {
	if t.LacksZone() {
		at = at.Add(-audit.MaxBehindUTC)
	}
	if t == "date" {
		at = at.Truncate(24 * time.Hour)
	}
	return at
}
