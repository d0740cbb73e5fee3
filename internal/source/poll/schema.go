package poll

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/replication"
)

// version is that of a row of walferry_poll.pollers.
const version = 1

// SchemaSQL creates the tables of polling if they are missing. They have primary keys, because a publication FOR ALL TABLES would otherwise
// forbid updates.
const SchemaSQL = `DO $walferry$ BEGIN
  PERFORM pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('walferry_poll', 0));
  IF NOT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'walferry_poll') THEN
    CREATE SCHEMA walferry_poll;
  END IF;
  IF NOT EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname = 'walferry_poll' AND tablename = 'pollers') THEN
    CREATE TABLE walferry_poll.pollers (
      name text PRIMARY KEY, version integer NOT NULL DEFAULT 1, id uuid NOT NULL DEFAULT gen_random_uuid(),
      epoch bigint NOT NULL DEFAULT 0, holder text NOT NULL DEFAULT '', expires timestamptz NOT NULL DEFAULT now(),
      writes bigint NOT NULL DEFAULT 0, progress jsonb NOT NULL DEFAULT '{}', switched text,
      letters text NOT NULL DEFAULT '', witnessed boolean NOT NULL DEFAULT false, doubt text NOT NULL DEFAULT ''
    );
    CREATE UNLOGGED TABLE walferry_poll.running (name text PRIMARY KEY, epoch bigint NOT NULL, server_started timestamptz NOT NULL);
    -- Writer.Check of the Go package outbox reads this, with the role of a service.
    CREATE VIEW walferry_poll.tables AS SELECT key AS outbox, switched IS NOT NULL AS switched
      FROM walferry_poll.pollers, pg_catalog.jsonb_each(progress) WHERE value @> '{"polled": true}';
    GRANT USAGE ON SCHEMA walferry_poll TO PUBLIC;
    GRANT SELECT ON walferry_poll.tables TO PUBLIC;
  END IF;
END $walferry$;
`

// GrantSQL lets a role use the tables of SchemaSQL.
func GrantSQL(role string) string {
	return fmt.Sprintf("GRANT USAGE ON SCHEMA walferry_poll TO %s; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA walferry_poll TO %[1]s;",
		replication.QuoteIdentifier(role))
}

// Register creates the database's Record, unless it exists.
func (d *Database) Register(ctx context.Context, conn *pgx.Conn) (created bool, err error) {
	rows, err := run(ctx, conn, writing+"insert into walferry_poll.pollers (name) values ("+literal(d.Name)+") on conflict do nothing returning name")
	return len(rows) > 0, d.explain(conn, err)
}

// Remove deletes the database's Record, which stops its pollers. If that was the last, and the role owns the schema, it drops the schema.
func (d *Database) Remove(ctx context.Context, conn *pgx.Conn) error {
	_, err := run(ctx, conn, writing+fmt.Sprintf(`set local lock_timeout = '5s';
		delete from walferry_poll.pollers where name = %s; delete from walferry_poll.running where name = %[1]s;
		do $$ begin
			lock walferry_poll.pollers;
			if not exists (select from walferry_poll.pollers) then
				drop view walferry_poll.tables;
				drop table walferry_poll.pollers, walferry_poll.running;
				drop schema walferry_poll;
			end if;
		exception when insufficient_privilege or dependent_objects_still_exist or lock_not_available then
		end $$`, literal(d.Name)))
	return d.explain(conn, err)
}

// XIDColumnSQL is the type of the column that progress by snapshot needs. The function returns the top-level transaction, also after a savepoint.
const XIDColumnSQL = "xid8 NOT NULL DEFAULT pg_current_xact_id()"

// The names of the triggers, and of their functions.
const stampTrigger, notifyTrigger = "walferry_xid", "walferry_notify"

// StampSQL creates the trigger that corrects a transaction ID which an INSERT gives, for example in a copy of a row. With an old ID, the row would
// count as delivered. The function does not run for other rows. pg_restore creates triggers after it has loaded the rows.
//
// The trigger also fires with session_replication_role = replica, except in a worker of logical replication, which has no query. So the rows keep
// their IDs if a subscription moves the table to another cluster.
func (t *Table) StampSQL() string {
	column := replication.QuoteIdentifier(t.Progress.Column)
	function := pgx.Identifier{t.Query.Table.Schema, stampTrigger + "_" + t.Progress.Column}.Sanitize()
	return fmt.Sprintf("CREATE OR REPLACE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql AS %s;\n"+
		"CREATE OR REPLACE TRIGGER %s BEFORE INSERT ON %s FOR EACH ROW WHEN (NEW.%s IS DISTINCT FROM pg_current_xact_id() "+
		"AND (current_setting('session_replication_role') <> 'replica' OR current_query() IS NOT NULL)) EXECUTE FUNCTION %[1]s();\n"+
		"ALTER TABLE %[4]s ENABLE ALWAYS TRIGGER %[3]s;",
		function, literal("BEGIN NEW."+column+" := pg_catalog.pg_current_xact_id(); RETURN NEW; END"), stampTrigger, t.SQLName(), column)
}

// NotifySQL creates a trigger that wakes the poller after each INSERT.
func (t *Table) NotifySQL(channel string) string {
	function := pgx.Identifier{t.Query.Table.Schema, notifyTrigger}.Sanitize()
	return fmt.Sprintf("CREATE OR REPLACE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM pg_catalog.pg_notify(TG_ARGV[0], ''); RETURN NULL; END$$;\n"+
		"CREATE OR REPLACE TRIGGER %s AFTER INSERT ON %s FOR EACH STATEMENT EXECUTE FUNCTION %[1]s(%[4]s);", function, notifyTrigger, t.SQLName(), literal(channel))
}

// IndexSQL creates the index that makes the cost of a poll independent of the number of delivered rows. how follows CREATE INDEX.
func (t *Table) IndexSQL(how string) string {
	column, where := t.order(), ""
	if !t.Progress.Marks() {
		column = t.Progress.Column
	} else if pending := t.unmarked(""); pending != "true" {
		where = " WHERE " + pending
	}
	return fmt.Sprintf("%s ON %s (%s)%s;", strings.TrimSpace("CREATE INDEX "+how), t.SQLName(), replication.QuoteIdentifier(column), where)
}

// Rights returns the privileges that polling needs on the table. Locking a row needs UPDATE.
func (t *Table) Rights() []string {
	switch {
	case t.deletes():
		return []string{"SELECT", "UPDATE", "DELETE"}
	case t.Progress.Marks():
		return []string{"SELECT", "UPDATE"}
	}
	return []string{"SELECT"}
}

// GrantSQL gives a role the Rights.
func (t *Table) GrantSQL(role string) string {
	return fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT %s ON %s TO %[2]s;",
		replication.QuoteIdentifier(t.Query.Table.Schema), replication.QuoteIdentifier(role), strings.Join(t.Rights(), ", "), t.SQLName())
}

// CheckRights fails unless the role of conn may take the lease. It changes nothing.
func (d *Database) CheckRights(ctx context.Context, conn *pgx.Conn) error {
	_, err := run(ctx, conn, `explain update walferry_poll.pollers set epoch = epoch;
		explain insert into walferry_poll.running select * from walferry_poll.running on conflict (name) do update set epoch = 0`)
	return d.explain(conn, err)
}
