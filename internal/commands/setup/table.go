package setup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
)

// uuidv7 is an SQL expression that emulates uuidv7() of Postgres 18. It overwrites the first 6 bytes of a random UUID with the Unix time in
// milliseconds, and changes the version from 4 to 7. Time-ordered IDs are inserted at the end of the primary key index, which stays in memory.
const uuidv7 = `pg_catalog.encode(pg_catalog.set_bit(pg_catalog.set_bit(overlay(pg_catalog.uuid_send(pg_catalog.gen_random_uuid())
    PLACING substring(pg_catalog.int8send((extract(epoch FROM pg_catalog.clock_timestamp()) OPERATOR(pg_catalog.*) 1000)::bigint) FROM 3)
    FROM 1 FOR 6), 52, 1), 53, 1), 'hex')::pg_catalog.uuid`

// ownOrderSQL defines config.OwnOrder. A sequence would silently begin again in a table that is made with LIKE, or after a move by logical
// replication, and the sequences of two tables cannot be compared.
const ownOrderSQL = "timestamptz DEFAULT pg_catalog.clock_timestamp()"

// tableSQL returns the statement that creates an outbox table, for the given server_version_num. more has the definitions of further columns.
//
// The payload column is json, not jsonb: Postgres stores json exactly as written, and needs less CPU to output it.
func tableSQL(t decode.Table, outbox config.Outbox, version int, more ...string) string {
	var columns []string
	for i, column := range t.Columns {
		if t.Columns.Index(column.Name) != i { // there is no such column, or it has an earlier role too
			continue
		}
		kind := "text"
		switch column.Name {
		case config.OwnOrder: // now() would give all rows of a transaction the time of its start
			kind = ownOrderSQL
		case outbox.TimeColumn:
			kind = commands.TimeColumnSQL
		}
		if i < len(decode.Roles) {
			kind = decode.Roles[i].SQL
		}
		if column.Nullable {
			kind = strings.TrimSuffix(kind, " NOT NULL")
		}
		columns = append(columns, pgx.Identifier{column.Name}.Sanitize()+" "+kind)
	}
	if name := outbox.TimeColumn; name != "" && name != config.OwnOrder {
		columns = withColumn(columns, name, commands.TimeColumnSQL)
	}
	if !outbox.InfersOrder() {
		columns = withColumn(columns, outbox.OrderColumn, commands.OrderColumnSQL)
	}
	columns = withColumn(append(columns, more...), config.OwnOrder, ownOrderSQL)
	sql := fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s (\n  %s\n)", database.Published(t), strings.Join(columns, ",\n  "))
	if version < 180000 {
		sql = strings.Replace(sql, "uuidv7()", uuidv7, 1)
	}
	return sql
}

// withColumn adds the definition of a column, unless there is one.
func withColumn(columns []string, name, kind string) []string {
	name = pgx.Identifier{name}.Sanitize() + " "
	if slices.ContainsFunc(columns, func(c string) bool { return strings.HasPrefix(c, name) }) {
		return columns
	}
	return append(columns, name+kind)
}
