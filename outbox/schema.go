package outbox

import (
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// Schema returns the statement that creates the table, for a migration. It is the table that `walferry init` creates. Afterwards,
// `walferry init` publishes it and creates the slot. With logical messages there is no table, and Schema returns "". Polling needs
// more: `walferry init --print` prints its table.
//
// The default of id is for rows that are written by hand. It makes a UUIDv7, as uuidv7() does on Postgres 18 and later.
func (w *Writer) Schema() string {
	if w.table == "" {
		return ""
	}
	sql := "CREATE TABLE IF NOT EXISTS " + w.name("") + " (\n  " + w.column(roleID) + ` uuid PRIMARY KEY DEFAULT encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
    PLACING substring(int8send((extract(epoch FROM clock_timestamp()) * 1000)::bigint) FROM 3) FROM 1 FOR 6), 52, 1), 53, 1), 'hex')::uuid`
	for role := roleAggregateType; role < rolePayload; role++ {
		if w.columns[role] == "" {
			continue
		}
		sql += ",\n  " + w.column(role) + " varchar(255)"
		if role != roleKey || !w.cfg.AllowNullKey {
			sql += " NOT NULL"
		}
	}
	sql += ",\n  " + w.column(rolePayload) + " " + w.payloadType()
	for _, header := range w.cfg.Headers {
		sql += ",\n  " + pgx.Identifier{header}.Sanitize() + " text"
	}
	return sql + ",\n  walferry_order timestamptz DEFAULT clock_timestamp()\n)"
}

// PartitionedSchema is [Writer.Schema] for a table that is partitioned by the time in the IDs, so that old events can be removed a partition
// at a time. Add partitions with [Writer.Partition]. Events that belong to none go to a default partition, and are published like others.
func (w *Writer) PartitionedSchema() string {
	if w.table == "" {
		return ""
	}
	return w.Schema() + fmt.Sprintf(" PARTITION BY RANGE (%s);\nCREATE TABLE IF NOT EXISTS %s PARTITION OF %s DEFAULT",
		w.column(roleID), w.name("_default"), w.name(""))
}

// Partition returns the statements that add a partition for the events whose IDs are made at from or later, and before to. The table's owner
// runs them, in one transaction. They wait for no transaction that writes events, except to the default partition.
//
// Add a partition before its time begins, for example each day for the day after. Postgres rejects one for events that are in the default
// partition already.
func (w *Writer) Partition(from, to time.Time) string {
	if w.table == "" {
		return ""
	}
	name := w.name(from.UTC().Format("_20060102_1504"))
	// CREATE TABLE … PARTITION OF would wait for all writers, and block new ones meanwhile.
	return fmt.Sprintf("CREATE TABLE %s (LIKE %s INCLUDING ALL);\nALTER TABLE %[2]s ATTACH PARTITION %[1]s FOR VALUES FROM ('%[3]s') TO ('%[4]s')",
		name, w.name(""), first(from), first(to))
}

// name returns the quoted name of the table, or of a partition with that suffix.
func (w *Writer) name(suffix string) string {
	return pgx.Identifier{w.schema, w.table + suffix}.Sanitize()
}

// column returns the name of a role's column, quoted unless it is the default.
func (w *Writer) column(role int) string {
	if w.columns[role] == roles[role] {
		return roles[role]
	}
	return pgx.Identifier{w.columns[role]}.Sanitize()
}
