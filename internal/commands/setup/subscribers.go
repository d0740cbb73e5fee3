package setup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/state/pgstate"
	"github.com/walferry/walferry/replication"
)

// A publication FOR ALL TABLES or FOR TABLES IN SCHEMA contains each new table. A subscriber that lacks the table stops at its first row, and then
// receives no change of any table. Dropping the table does not help.

// ownTables are tables that walferry creates together.
type ownTables struct {
	first replication.Table // if it exists, none is created
	sql   string            // creates them at a subscriber, without rows
}

var (
	listTables  = ownTables{replication.Table{Schema: readers.Schema, Name: "tables"}, readers.SchemaSQL}
	pollTables  = ownTables{replication.Table{Schema: "walferry_poll", Name: "pollers"}, poll.SchemaSQL}
	stateTables = ownTables{replication.Table{Schema: "walferry_state", Name: "version"}, pgstate.EmptyTablesSQL}
)

// oldestVersion is the server_version_num for SQL that runs on an unknown server.
const oldestVersion = 140000

// CheckSubscribers fails if `walferry init` would create a table that somebody else's publication contains. It then gives say the SQL that the
// subscribers need. It changes nothing.
func CheckSubscribers(ctx context.Context, db database.DB, say func(string)) error {
	c := &subscriberCheck{target: target{DB: db, did: say}}
	return c.run(ctx, "init", c.checkOutbox, c.checkProgress, c.checkState, c.checkList)
}

// CheckSubscribersOfRepair is CheckSubscribers for `walferry repair`, which does without the list of readers.
func CheckSubscribersOfRepair(ctx context.Context, db database.DB, say func(string)) error {
	c := &subscriberCheck{target: target{DB: db, did: say}}
	return c.run(ctx, "repair", c.checkOutbox, c.checkProgress, c.checkState)
}

type subscriberCheck struct {
	target
	publications []string // those that would contain a new table
}

func (c *subscriberCheck) run(ctx context.Context, command string, checks ...func(context.Context) error) error {
	defer c.close(ctx)
	err := commands.Steps(ctx, slices.Insert(checks, 0, c.connectOwner)...)
	if err == nil {
		c.releaseOwner()
	}
	if err == nil && len(c.publications) > 0 {
		slices.Sort(c.publications)
		err = hint.Errorf("run the printed SQL at each subscriber, if there is any. Then run `walferry "+command+" --subscribers-ready`, with the same other flags",
			"nothing was created: publication %s would contain walferry's new tables, and a subscriber that lacks one of them receives no more changes",
			strings.Join(slices.Compact(c.publications), " and "))
	}
	return bridge.Explain(c.DB.Database.Name, err)
}

// check reports tables that the database of conn lacks, and would publish.
func (c *subscriberCheck) check(ctx context.Context, conn *pgx.Conn, t ownTables) error {
	publications, err := wouldPublish(ctx, c.DB, conn, t)
	if len(publications) > 0 {
		c.publications = append(c.publications, publications...)
		c.did(fmt.Sprintf("the subscribers of %s in database %s need: %s", strings.Join(publications, " and "), conn.Config().Database, oneLine(t.sql)))
	}
	return err
}

// wouldPublish returns other people's publications that would contain the tables, or none if these exist.
func wouldPublish(ctx context.Context, db database.DB, conn *pgx.Conn, t ownTables) ([]string, error) {
	if exists, err := (&target{owner: conn}).hasTable(ctx, t.first); exists || err != nil {
		return nil, err
	}
	return database.ForeignPublications(ctx, db.Settings, conn, t.first.Schema)
}

func (c *subscriberCheck) checkOutbox(ctx context.Context) error {
	for i, outbox := range c.DB.Database.Outbox {
		q := c.DB.Query(i)
		if outbox.External {
			continue
		}
		sql := tableSQL(q.Table, outbox, oldestVersion) + ";"
		if c.DB.Database.Polls() {
			sql = polledTableSQL(&poll.Table{Query: q, Progress: outbox.Progress}, outbox, oldestVersion)
		}
		if q.Table.Schema != "public" {
			sql = "CREATE SCHEMA IF NOT EXISTS " + pg.QuoteIdentifier(q.Table.Schema) + ";\n" + sql
		}
		if err := c.check(ctx, c.owner, ownTables{database.Published(q.Table), sql}); err != nil {
			return err
		}
	}
	return nil
}

func (c *subscriberCheck) checkProgress(ctx context.Context) error {
	if !c.DB.Database.Polls() {
		return nil
	}
	return c.check(ctx, c.owner, pollTables)
}

func (c *subscriberCheck) checkState(ctx context.Context) error {
	store, inPostgres := c.DB.Store.(state.Tables)
	if !inPostgres {
		return nil
	}
	if !c.DB.State.Elsewhere() {
		return c.check(ctx, c.owner, stateTables)
	}
	if exist, err := store.Exist(ctx); exist || err != nil {
		return err
	}
	cfg, err := c.DB.State.ConnConfig()
	if err != nil {
		return err
	}
	conn, err := c.DB.PG.ConnectAs(ctx, cfg)
	if err != nil {
		return err
	}
	defer pg.Disconnect(ctx, conn)
	return c.check(ctx, conn, stateTables)
}

// checkList passes for the sole reader of its tables, because Register then omits the list.
func (c *subscriberCheck) checkList(ctx context.Context) error {
	publications, err := wouldPublish(ctx, c.DB, c.owner, listTables)
	if err != nil || len(publications) == 0 || !hasTables(c.DB.Database) {
		return err
	}
	if shares, err := c.sharesTable(ctx); err != nil || !shares {
		return err
	}
	return c.check(ctx, c.owner, listTables)
}

// oneLine joins the lines of SQL, except for those that are comments, so that it can be pasted from a transcript or a log.
func oneLine(sql string) string {
	var parts []string
	for line := range strings.Lines(sql) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "--") {
			parts = append(parts, line)
		}
	}
	return strings.Join(parts, " ")
}

// scriptGuard is CheckSubscribers for a printed script, which cannot ask the server beforehand.
type scriptGuard struct {
	subscribersReady bool
	entries          []config.Database
}

// wrap returns a statement that runs sql, unless that would add the tables to somebody else's publication FOR ALL TABLES. It then raises a message
// of that level. Both are one statement, because psql continues after an error.
func (g scriptGuard) wrap(db config.Database, t ownTables, level, sql string) string {
	if g.subscribersReady {
		return sql
	}
	literal := pg.QuoteLiteral
	var own []string
	for _, name := range database.OwnPublications(database.Settings{Database: db, Entries: g.entries}) {
		own = append(own, literal(name))
	}
	return do(fmt.Sprintf(`IF EXISTS (SELECT FROM pg_catalog.pg_publication WHERE puballtables AND pubname OPERATOR(pg_catalog.<>) ALL (ARRAY[%s]::pg_catalog.name[]))
  AND NOT EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname OPERATOR(pg_catalog.=) '%s' AND tablename OPERATOR(pg_catalog.=) '%s') THEN
  RAISE %s 'schema %[2]s is not created, because its tables would stop the subscribers of a publication FOR ALL TABLES'
    USING HINT = 'Create them at each subscriber, without rows. Then print this script with --subscribers-ready.';
  RETURN;
END IF;
%[5]s`, strings.Join(own, ", "), t.first.Schema, t.first.Name, level, strings.TrimSpace(sql)))
}
