package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// target is the database that `walferry init` or `walferry drop` changes, with the connections to it. It knows nothing of slots.
type target struct {
	DB  database.DB
	did func(string) // reports each action to the user, one line per call

	owner  *pgx.Conn // creates the tables and the publication; logged in as the administrator, or else the same as conn
	conn   *pgx.Conn // logged in as walferry's own role; creates the slot
	role   string    // the quoted name of walferry's own role
	server replication.Server
}

// detail reports a line that needs no action. It must not be the only sign that events may be lost.
func (s *target) detail(line string) { s.reportTo(s.DB.Detail, line) }

// granted reports a permission that walferry's role was given.
func (s *target) granted(line string) { s.reportTo(s.DB.Granted, line) }

func (s *target) reportTo(aside func(string), line string) {
	if aside == nil {
		s.did(line)
		return
	}
	aside(line)
}

// connect opens the connection that runs DDL, checks the server, and waits for an advisory lock, which is held until the connection ends.
// The lock serializes `walferry init` and `walferry drop`, because every replica of a deployment may run init at startup.
func (s *target) connect(ctx context.Context) error {
	err := s.connectOwner(ctx)
	if err == nil {
		s.server, err = s.DB.Source().ReadServer(ctx, s.owner)
	}
	if err != nil || s.DB.Pooled { // a pooler would keep the lock, so polling takes it in each transaction
		return err
	}
	_, err = s.owner.Exec(ctx, `/* walferry:lock */ select pg_advisory_lock(hashtextextended('walferry init', 0))`)
	if err != nil && ctx.Err() != nil {
		return hint.Errorf("wait for it, or end it: SELECT pid FROM pg_catalog.pg_locks WHERE locktype = 'advisory'", "another init or drop runs in this database")
	}
	return err
}

// lockInitSQL keeps another init or drop out until the end of the transaction.
const lockInitSQL = "select pg_advisory_xact_lock(pg_catalog.hashtextextended('walferry init', 0));"

// connectOwner opens the connection that runs DDL. It logs in as the administrator if --admin-dsn is given, and otherwise as walferry's role.
func (s *target) connectOwner(ctx context.Context) error {
	own, err := s.DB.PG.Target(ctx)
	if err != nil {
		return err
	}
	s.role = pg.QuoteIdentifier(own.User)
	if s.DB.Admin == nil {
		if s.conn, err = s.DB.PG.ConnectAs(ctx, own.ConnConfig); cannotLogIn(err) && !s.DB.Database.AWSIAM {
			advice := "check user, password and pg_hba.conf. If there is no role " + s.role + " yet, add --admin-dsn, and `walferry init` creates it"
			err = &hint.Error{Reason: err.Error(), Hint: pg.AdviseLogin(err, advice)}
		}
		s.owner = s.conn
	} else {
		admin := own.With(s.DB.Admin).Only(s.DB.PG.Choice().Server().Host).Copy()
		admin.Database = cmp.Or(own.Database, own.User) // Postgres' default is the name of the role
		if s.owner, err = s.DB.PG.ConnectAs(ctx, admin.ConnConfig); err != nil {
			err = fmt.Errorf("as administrator %q: %w", admin.User, err)
		}
	}
	return err
}

// connectOwn connects as walferry's role and checks that it reached the administrator's server. Without --admin-dsn, that connection is already open.
func (s *target) connectOwn(ctx context.Context) (err error) {
	if s.DB.Admin == nil {
		return nil
	}
	if s.conn, err = s.DB.PG.Connect(ctx); err != nil {
		return err
	}
	server, err := s.DB.Source().ReadServer(ctx, s.conn)
	if err == nil && !server.Same(&s.server) {
		err = hint.Errorf("correct the host of one of them", "the administrator's DSN leads to another server than that of database %q", s.DB.Database.Name)
	}
	return err
}

func (s *target) close(ctx context.Context) {
	if s.conn != nil {
		_ = s.conn.Close(context.WithoutCancel(ctx)) // safe to ignore: every statement is already committed
	}
	if s.owner != nil {
		_ = s.owner.Close(context.WithoutCancel(ctx))
	}
}

// releaseOwner lets the command's next step use the owner's connection. The session must be as connectOwner has left it.
func (s *target) releaseOwner() {
	if s.conn == s.owner {
		s.conn = nil
	}
	pg.Release(s.owner)
	s.owner = nil
}

// ownerRole returns the quoted name of the role that creates tables and publication.
func (s *target) ownerRole() string { return pg.QuoteIdentifier(s.owner.Config().User) }

// ask runs a query that returns one boolean. what names the subject of the query in error messages.
func (s *target) ask(ctx context.Context, what, sql string, args ...any) (yes bool, err error) {
	if err = s.owner.QueryRow(ctx, sql, args...).Scan(&yes); err != nil {
		err = fmt.Errorf("look up %s: %w", what, err)
	}
	return yes, err
}

// owns reports whether the role that runs the setup has owner privileges on t. If the table does not exist, the error wraps pgx.ErrNoRows.
func (s *target) owns(ctx context.Context, t replication.Table) (bool, error) {
	return s.ask(ctx, "the owner of table "+t.String(), `/* walferry:owner */ select pg_has_role(relowner, 'USAGE') from pg_catalog.pg_class
		where relname = $2 and relnamespace = (select oid from pg_catalog.pg_namespace where nspname = $1)`, t.Schema, t.Name)
}

// explain attaches do, a hint for the user, to an insufficient_privilege error from Postgres. It returns other errors unchanged.
func (s *target) explain(err error, do string) error {
	if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != pgerrcode.InsufficientPrivilege || match.PluginRefused(err) {
		return err
	}
	if s.DB.Admin != nil {
		return &hint.Error{Reason: err.Error(), Hint: do}
	}
	cause := rightError{reason: err.Error(), do: do}
	advice, _ := cause.AdminHint(hint.InitAsAdmin)
	return &hint.Error{Reason: cause.reason, Hint: advice, Err: cause}
}

// rightError says that walferry's own role lacks a right. do is what the user can do without --admin-dsn.
type rightError struct{ reason, do string }

func (e rightError) Error() string { return e.reason }

// AdminHint implements hint.NeedsAdmin.
func (e rightError) AdminHint(command string) (string, bool) {
	return e.do + "; -- or let an administrator do it: " + command, true
}

// reachBroker has the broker create what it needs. If that is nothing, the store is elsewhere and connects is true, it connects,
// because no other step does.
func (s *target) reachBroker(ctx context.Context, connects bool) error {
	b := s.DB.Broker
	if prepared, ok := b.(broker.Prepared); ok {
		return prepared.Prepare(ctx, s.DB.UsedTopics(), s.did)
	}
	if failure, failed := errors.AsType[*hint.Error](broker.Reach(ctx, b)); failed { // init may run before the queue exists, or with another role
		s.did(fmt.Sprintf("warning: %v (hint: %s)", failure, failure.Hint))
	}
	if _, remote := b.(broker.Readable); !remote || !connects || s.DB.State.Store == "" {
		return nil
	}
	out, err := b.Open(ctx, s.DB.Publishing())
	if err == nil {
		out.Close()
	}
	return err
}

// checkMigrated fails if an external table is missing. It runs before anything is created, because a migration tool may expect an empty database.
func (s *target) checkMigrated(ctx context.Context) error { return s.DB.CheckMigrated(ctx, s.owner) }

// checkNewTable fails if a table that is to be created cannot be what the user meant. Without a store, nothing remembers a table that was
// renamed. So any table that the publication lists with the same columns may be that.
func (s *target) checkNewTable(ctx context.Context, t replication.Table) error {
	if err := s.checkMigrated(ctx); err != nil {
		return err
	}
	if strings.Contains(t.Schema+t.Name, `"`) {
		return hint.Errorf("in outbox, write the name without quotes", "table %s.%s does not exist, and would be created with the quotes in its name", t.Schema, t.Name)
	}
	if s.DB.Store != nil {
		return nil
	}
	var alike []string
	err := s.owner.QueryRow(ctx, `/* walferry:alike */ select array_agg(nspname || '.' || relname order by c.oid) from pg_catalog.pg_publication p
		join pg_catalog.pg_publication_rel on prpubid = p.oid join pg_catalog.pg_class c on c.oid = prrelid join pg_catalog.pg_namespace s on s.oid = relnamespace
		where pubname = $1 and not puballtables
			and $2::text[] <@ array(select attname::text from pg_catalog.pg_attribute where attrelid = c.oid)`, s.DB.Database.Publication, t.Columns).Scan(&alike)
	if err != nil {
		return fmt.Errorf("read the tables of publication %q: %w", s.DB.Database.Publication, err)
	}
	sources := s.DB.Sources()
	for _, name := range alike {
		if sources.Unlisted(name) {
			return hint.Errorf("if the table was renamed, correct outbox.table. Otherwise add "+name+" to outbox, or to ignore.tables",
				"table %s does not exist, and the publication has %s, which has its columns and is not in outbox", t, name)
		}
	}
	return nil
}
