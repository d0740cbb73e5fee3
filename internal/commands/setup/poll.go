package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/columnguess"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/webroles"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// pollSetup sets up a database with source: poll. Its connections may pass a pooler.
type pollSetup struct {
	target
	db        *poll.Database
	skipOlder bool
	ifNew     bool // skipOlder does not apply to a database that is set up
}

// Poll is Run for source: poll. It creates the tables of the outbox and of the progress. If skipOlder is true, the present rows of a table
// whose progress is kept by snapshot count as delivered, unless it was polled before.
func Poll(ctx context.Context, db database.DB, skipOlder bool, did func(string)) error {
	return (&pollSetup{target: target{DB: db, did: did}, db: poll.New(db), skipOlder: skipOlder}).run(ctx)
}

// PollIfNew is Poll, but skips no row of a database that has been set up before.
func PollIfNew(ctx context.Context, db database.DB, skipOlder bool, did func(string)) error {
	return (&pollSetup{target: target{DB: db, did: did}, db: poll.New(db), skipOlder: skipOlder, ifNew: true}).run(ctx)
}

func (s *pollSetup) run(ctx context.Context) error {
	defer s.close(ctx)
	err := commands.Steps(ctx, s.connect, s.checkEdit, s.checkMigrated, s.checkNamesakes, s.checkOrder,
		s.ensureAccess, s.ensureSchema, s.ensurePolledTables, s.warnOfTables, s.prepareUpkeep, s.begin, s.noteSuperuser)
	return bridge.Explain(s.DB.Database.Name, err)
}

// checkOrder refuses a new deployment if a table is known to be polled in a wrong order. It precedes all changes, so that the
// deployment stays new.
func (s *pollSetup) checkOrder(ctx context.Context) error {
	for i := range s.db.Tables {
		t := &s.db.Tables[i]
		exists, err := t.Describe(ctx, s.owner)
		if err != nil {
			return err
		}
		if !exists || t.SortingID() == "" {
			continue
		}
		if err := s.checkIDs(ctx, t); err != nil && s.isNew(ctx) {
			return err
		}
	}
	return nil
}

// checkIDs fails if the ids of a table are known to have no order.
func (s *pollSetup) checkIDs(ctx context.Context, t *poll.Table) error {
	if wrong, isSure := t.CheckOrder(ctx, s.owner); isSure {
		return wrong
	}
	tables, err := columnguess.Read(ctx, s.owner, database.Published(t.Query.Table))
	if err != nil {
		return err
	}
	return tables[0].CheckCache(ctx, t.SortingID())
}

// isNew reports whether no table was ever polled under this name. After a restore, only the store knows of that.
func (s *pollSetup) isNew(ctx context.Context) bool {
	r, err := s.db.Entry.Find(ctx, s.owner)
	if err != nil || r != nil && len(r.Places) > 0 {
		return false
	}
	values, _ := s.db.Values(ctx) // the store of a new deployment may not exist yet
	return state.Empty(values, s.DB.CheckpointKey())
}

// ensureAccess makes sure that walferry can use Postgres and the broker.
func (s *pollSetup) ensureAccess(ctx context.Context) error {
	if s.DB.Admin != nil && !pg.HasFixedPath(s.owner) {
		s.did("note: the administrator's DSN seems to pass a pooler, so functions of the application could run with its rights. Use the address of Postgres itself")
	}
	if err := s.ensureRole(ctx, false); err != nil {
		return err
	}
	return s.reachBroker(ctx, true)
}

func (s *pollSetup) ensureSchema(ctx context.Context) error {
	if r, err := s.db.Entry.Read(ctx, s.owner); err == nil && r.Switched != "" {
		return r.Ended()
	} else if errors.Is(err, poll.ErrNotSetUp) {
		if err := s.db.CheckShared(ctx, s.owner); err != nil && !errors.Is(err, poll.ErrNotSetUp) {
			return err
		}
	}
	if err := s.DB.PrepareCheckpoints(ctx, s.server.SystemID, s.did); err != nil {
		return err
	}
	sql := poll.SchemaSQL
	if s.DB.Admin != nil {
		sql += poll.GrantSQL(s.conn.Config().User)
	}
	if err := searchpath.Exec(ctx, s.owner, sql); err != nil {
		return s.explain(fmt.Errorf("create schema walferry_poll: %w", err), "GRANT CREATE ON DATABASE "+pg.QuoteIdentifier(s.server.Database)+" TO "+s.ownerRole())
	}
	created, err := s.db.Entry.Register(ctx, s.conn)
	if created {
		s.did("created the progress of polling in schema walferry_poll")
	}
	return err
}

func (s *pollSetup) ensurePolledTables(ctx context.Context) error {
	for i := range s.db.Tables {
		if err := s.ensurePolledTable(ctx, &s.db.Tables[i], s.DB.Database.Outbox[i]); err != nil {
			return err
		}
	}
	return nil
}

func (s *pollSetup) ensurePolledTable(ctx context.Context, t *poll.Table, outbox config.Outbox) error {
	name := t.SQLName()
	run := func(report func(string), line, sql, right string) error {
		revoked, err := webroles.Exec(ctx, s.owner, lockInitSQL+"set local lock_timeout = '10s';"+sql)
		if err != nil {
			return s.explain(fmt.Errorf("set up table %s: %w", name, err), right)
		}
		report(line)
		s.sayRevoked(name, revoked)
		_, err = t.Describe(ctx, s.owner)
		return err
	}
	exists, err := t.Describe(ctx, s.owner)
	if exists {
		s.detail("table " + name + " exists")
	} else if err = cmp.Or(err, s.checkNewTable(ctx, database.Published(t.Query.Table))); err == nil {
		schema := pg.QuoteIdentifier(t.Query.Table.Schema)
		err = run(s.did, "created table "+name, polledTableSQL(t, outbox, s.server.Version), "GRANT USAGE, CREATE ON SCHEMA "+schema+" TO "+s.ownerRole())
		s.newTable = true
	}
	if err == nil {
		err = t.Fits()
	}
	const asOwner = "run what `walferry init --print` prints, as the owner of the table"
	if err == nil && !t.Progress.Marks() && !t.Stamped {
		err = run(s.did, "created a trigger on "+name+" that sets column "+t.Progress.Column+" to the transaction ID", t.DDL().StampSQL(), asOwner)
	}
	if err == nil && s.db.Notify != "" && !exists {
		err = run(s.did, "created the trigger that notifies channel "+s.db.Notify, t.DDL().NotifySQL(s.db.Notify), asOwner)
	}
	if err == nil && s.DB.Admin != nil {
		err = run(s.granted, "role "+s.role+" has "+strings.Join(t.DDL().Rights(), ", ")+" on table "+name, t.DDL().GrantSQL(s.conn.Config().User), asOwner)
	}
	if err == nil {
		err = t.Inspect(ctx, s.conn)
	}
	if err == nil {
		for _, f := range s.db.Advise(ctx, s.conn, t) {
			s.did("warning: " + f.Sentence())
		}
	}
	return err
}

// begin checks the progress as a bridge does. It leaves a running bridge alone, unless there is a gap to accept.
func (s *pollSetup) begin(ctx context.Context) error {
	values, err := s.db.Values(ctx)
	if err != nil {
		return err
	}
	r, err := s.db.Entry.Read(ctx, s.conn)
	if err != nil {
		return err
	}
	isSetUp := len(r.Places) > 0 || !state.Empty(values, s.DB.CheckpointKey())
	if s.ifNew && isSetUp {
		s.skipOlder = false
	}
	take := s.db.Acquire
	if err := s.db.Check(ctx, s.conn, &r, values); err != nil {
		if _, gap := errors.AsType[*poll.GapError](err); !gap || !s.DB.AcceptGap && !s.skipOlder { // SkipOlder may close it
			return err
		}
		if s.DB.AcceptGap {
			take = s.db.Seize
		}
	}
	lease, err := take(ctx, s.conn, "walferry init")
	if errors.Is(err, poll.ErrHeld) && s.skipOlder {
		return hint.Errorf("stop it first", "--no-backfill has no effect while %s polls", r.Holder)
	}
	if err != nil {
		if errors.Is(err, poll.ErrHeld) {
			return nil
		}
		return err
	}
	defer func() { _ = lease.Release(ctx, s.conn) }() // else it expires
	if s.skipOlder {
		kept := func(t *poll.Table) {
			s.did("note: --no-backfill has no effect on table " + t.SQLName() + ", which has progress already. To skip its pending rows, run `walferry drop` first")
		}
		if err := lease.SkipOlder(ctx, s.conn, kept); err != nil {
			return err
		}
	}
	accepted, err := lease.Begin(ctx, s.owner, values, s.DB.AcceptGap)
	if accepted != nil && err == nil {
		s.did("a gap is accepted: " + accepted.Reason)
	}
	for i := 0; err == nil && i < len(s.db.Tables); i++ {
		t := &s.db.Tables[i]
		var n source.RowCount
		if n, err = t.At(lease.Places[t.Name()]).Waiting(ctx, s.conn); n > 0 {
			s.did(plural.Sprintf("%s row{|s} of table %s {is|are} not delivered: `walferry run` publishes {it|them}", n, t.SQLName()))
		}
		if err == nil && t.Progress.Where != "" {
			if n, err = t.HeldBack(ctx, s.conn); err == nil {
				s.did(plural.Sprintf("progress.where holds back %s row{|s} of table %s", n, t.SQLName()))
			}
		}
	}
	return err
}

// polledTableSQL returns a statement that creates an outbox table for polling with its indexes, unless it exists.
func polledTableSQL(t *poll.Table, outbox config.Outbox, version int) string {
	p := t.Progress
	columns, indexes := map[string]string{}, ""
	switch {
	case p.By == config.BySnapshot:
		columns[p.Column] = poll.XIDColumnSQL
		indexes = fmt.Sprintf("CREATE UNIQUE INDEX ON %s (%s);\n", t.SQLName(), pg.QuoteIdentifier(outbox.OrderColumn))
	case p.By == config.ByBoolean:
		columns[p.Column] = "boolean"
	case p.By == config.ByTimestamp:
		columns[p.Column] = "timestamptz"
	case len(p.Pending) > 0:
		columns[p.Column] = "text DEFAULT " + pg.QuoteLiteral(p.Pending[0])
	default:
		columns[p.Column] = "text"
	}
	var more []string
	for _, name := range []string{p.Column, p.SentAt} {
		if name != "" {
			more = append(more, pg.QuoteIdentifier(name)+" "+cmp.Or(columns[name], "timestamptz"))
		}
	}
	ordered := *t
	ordered.Query.OrderColumn = cmp.Or(outbox.OrderColumn, config.OwnOrder)
	return createSQL(t.SQLName(), tableSQL(t.Query.Table, outbox, version, more...)+";\n"+indexes+ordered.DDL().IndexSQL(""))
}

// do returns a DO statement with that body.
func do(body string) string { return "DO " + dollarQuote(" BEGIN\n"+body+"\nEND ") + ";\n" }

// dollarQuote quotes a block of PL/pgSQL with a tag that is in none of its names and inner blocks.
func dollarQuote(block string) string {
	tag := "$walferry$"
	for strings.Contains(block, tag) {
		tag = "$_" + tag[1:]
	}
	return tag + block + tag
}

// polledSQL is the part of SQL for a database with source: poll.
func polledSQL(db config.Database, conn *pgx.ConnConfig, several bool, guard scriptGuard) string {
	role, name := pg.QuoteIdentifier(conn.User), pg.QuoteIdentifier(conn.Database)
	sql := fmt.Sprintf("-- Database %s: run this in database %s on %s, or in a migration, as the owner of the outbox tables, who may create schemas.\n"+
		"-- It may run again, and in a transaction. Then run `walferry init`.\n", db.Name, name, conn.Host)
	if several {
		sql += `\connect ` + name + "\n"
	}
	sql += "\n-- The role of walferry. Its password belongs in no migration. Set it in psql, which sends only a hash:  \\password " + role + "\n"
	sql += roleSQL(db, conn.User)
	sql += "\n-- The lease and the progress of polling.\n" + guard.wrap(db, pollTables, "EXCEPTION", poll.SchemaSQL) + optional(poll.GrantSQL(conn.User))
	for i := range db.Outbox {
		q := database.Settings{Database: db}.Query(i)
		t := &poll.Table{Query: q, Progress: db.Outbox[i].Progress}
		if db.Outbox[i].External {
			sql += "\n" + externalSQL(database.Published(q.Table)) + comment("Polling needs this index, unless the table has it:  "+t.DDL().IndexSQL(""))
		} else {
			sql += "\n-- If a publication covers all tables or this schema, create the table at its subscribers first.\n" + polledTableSQL(t, db.Outbox[i], oldestVersion)
		}
		if !t.Progress.Marks() {
			sql += t.DDL().StampSQL() + "\n"
		}
		if db.Poll.Notify != "" {
			sql += t.DDL().NotifySQL(db.Poll.Notify) + "\n"
		}
		sql += optional(t.DDL().GrantSQL(conn.User))
	}
	return sql + "\n"
}
