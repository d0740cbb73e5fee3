package poll

import (
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/webroles"
)

// version is that of a row of walferry_poll.pollers.
const version = 1

// SchemaSQL creates the tables of polling if they are missing. They have primary keys, because a publication FOR ALL TABLES would otherwise
// forbid updates.
var SchemaSQL = `DO $walferry$ BEGIN
  PERFORM pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('walferry_poll', 0));
  IF NOT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname OPERATOR(pg_catalog.=) 'walferry_poll') THEN
    CREATE SCHEMA walferry_poll;
  END IF;
  IF NOT EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname OPERATOR(pg_catalog.=) 'walferry_poll'
      AND tablename OPERATOR(pg_catalog.=) 'pollers') THEN
    CREATE TABLE walferry_poll.pollers (
      name pg_catalog.text PRIMARY KEY, version integer NOT NULL DEFAULT 1, id pg_catalog.uuid NOT NULL DEFAULT pg_catalog.gen_random_uuid(),
      epoch bigint NOT NULL DEFAULT 0, holder pg_catalog.text NOT NULL DEFAULT '', expires pg_catalog.timestamptz NOT NULL DEFAULT pg_catalog.now(),
      writes bigint NOT NULL DEFAULT 0, progress pg_catalog.jsonb NOT NULL DEFAULT '{}', switched pg_catalog.text,
      letters pg_catalog.text NOT NULL DEFAULT '', witnessed boolean NOT NULL DEFAULT false, doubt pg_catalog.text NOT NULL DEFAULT ''
    );
    CREATE UNLOGGED TABLE walferry_poll.running (name pg_catalog.text PRIMARY KEY, epoch bigint NOT NULL, server_started pg_catalog.timestamptz NOT NULL);
    -- Writer.Check of the Go package outbox reads this, with the role of a service.
    CREATE VIEW walferry_poll.tables AS SELECT key AS outbox, switched IS NOT NULL AS switched
      FROM walferry_poll.pollers, pg_catalog.jsonb_each(progress) WHERE value OPERATOR(pg_catalog.@>) '{"polled": true}';
` + webroles.RevokeSQL("walferry_poll.pollers", "walferry_poll.running", "walferry_poll.tables") + `    GRANT USAGE ON SCHEMA walferry_poll TO PUBLIC;
    GRANT SELECT ON walferry_poll.tables TO PUBLIC;
  END IF;
END $walferry$;
`

// GrantSQL lets a role use the tables of SchemaSQL.
func GrantSQL(role string) string {
	return fmt.Sprintf("GRANT USAGE ON SCHEMA walferry_poll TO %s; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA walferry_poll TO %[1]s;",
		pg.QuoteIdentifier(role))
}

// XIDColumnSQL is the type of the column that progress by snapshot needs. The function returns the top-level transaction, also after a savepoint.
const XIDColumnSQL = "xid8 NOT NULL DEFAULT pg_catalog.pg_current_xact_id()"

// The names of the triggers, and of their functions.
const stampTrigger, notifyTrigger = "walferry_xid", "walferry_notify"

// DDL makes the statements that prepare a table for polling. `walferry init` runs them, and hints print them.
type DDL struct{ table *Table }

// StampSQL creates the trigger that corrects a transaction ID which an INSERT gives, for example in a copy of a row. With an old ID, the row would
// count as delivered. The function does not run for other rows. pg_restore creates triggers after it has loaded the rows.
//
// The trigger also fires with session_replication_role = replica, except in a worker of logical replication, which has no query. So the rows keep
// their IDs if a subscription moves the table to another cluster.
func (d DDL) StampSQL() string {
	t := d.table
	column := pg.QuoteIdentifier(t.Progress.Column)
	function := pgx.Identifier{t.Query.Table.Schema, stampTrigger + "_" + t.Progress.Column}.Sanitize()
	return fmt.Sprintf("CREATE OR REPLACE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql AS %s;\n"+
		"CREATE OR REPLACE TRIGGER %s BEFORE INSERT ON %s FOR EACH ROW WHEN ((NEW.%s OPERATOR(pg_catalog.=) pg_catalog.pg_current_xact_id()) IS NOT TRUE "+
		"AND (pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.<>) 'replica' "+
		"OR pg_catalog.current_query() IS NOT NULL)) EXECUTE FUNCTION %[1]s();\n"+
		"ALTER TABLE %[4]s ENABLE ALWAYS TRIGGER %[3]s;",
		function, literal("BEGIN NEW."+column+" := pg_catalog.pg_current_xact_id(); RETURN NEW; END"), stampTrigger, t.SQLName(), column)
}

// NotifySQL creates a trigger that wakes the poller after each INSERT.
func (d DDL) NotifySQL(channel string) string {
	t := d.table
	function := pgx.Identifier{t.Query.Table.Schema, notifyTrigger}.Sanitize()
	return fmt.Sprintf("CREATE OR REPLACE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM pg_catalog.pg_notify(TG_ARGV[0], ''); RETURN NULL; END$$;\n"+
		"CREATE OR REPLACE TRIGGER %s AFTER INSERT ON %s FOR EACH STATEMENT EXECUTE FUNCTION %[1]s(%[4]s);", function, notifyTrigger, t.SQLName(), literal(channel))
}

// IndexSQL creates the index that makes the cost of a poll independent of the number of delivered rows. how follows CREATE INDEX.
func (d DDL) IndexSQL(how string) string {
	t := d.table
	column, where := t.order(), ""
	if !t.Progress.Marks() {
		column = t.Progress.Column
	} else if pending := t.unmarked(""); pending != "true" {
		where = " WHERE " + pending
	}
	return fmt.Sprintf("%s ON %s (%s)%s;", strings.TrimSpace("CREATE INDEX "+how), t.SQLName(), pg.QuoteIdentifier(column), where)
}

// Rights returns the privileges that polling needs on the table. Locking a row needs UPDATE.
func (d DDL) Rights() []string {
	switch {
	case d.table.deletes():
		return []string{"SELECT", "UPDATE", "DELETE"}
	case d.table.Progress.Marks():
		return []string{"SELECT", "UPDATE"}
	}
	return []string{"SELECT"}
}

// GrantSQL gives a role the Rights.
func (d DDL) GrantSQL(role string) string {
	t := d.table
	return fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT %s ON %s TO %[2]s;",
		pg.QuoteIdentifier(t.Query.Table.Schema), pg.QuoteIdentifier(role), strings.Join(d.Rights(), ", "), t.SQLName())
}
