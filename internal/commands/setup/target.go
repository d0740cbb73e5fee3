package setup

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/doctorchecks"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/webroles"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/source/history"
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

	// newTable is true if this run has created an outbox table.
	newTable bool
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
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || refused.Code != pgerrcode.InsufficientPrivilege || match.PluginRefused(err) {
		return err
	}
	if strings.Contains(refused.Message, "plpgsql") { // in each language of messages
		do = "GRANT USAGE ON LANGUAGE plpgsql TO " + s.ownerRole()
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

// createSQL returns a statement that runs create, and closes the new table to the roles of a web API.
// It does nothing if the table exists, so later grants stay.
func createSQL(table, create string) string {
	return do(fmt.Sprintf("IF pg_catalog.to_regclass(%s) IS NULL THEN\n%s\n%sEND IF;",
		pg.QuoteLiteral(table), create, webroles.RevokeSQL(table)))
}

// streamedTableSQL is createSQL for a table whose rows are read from the WAL.
func streamedTableSQL(t decode.Table, outbox config.Outbox, version int) string {
	return createSQL(database.Published(t).String(), tableSQL(t, outbox, version)+";")
}

// sayRevoked reports a result of webroles.Exec or webroles.Create.
func (s *target) sayRevoked(table, roles string) {
	if roles != "" {
		s.did(fmt.Sprintf("revoked the default privileges of %s on table %s, so that web clients cannot read or forge events. "+
			"A trigger that writes events for them must be SECURITY DEFINER, and a service needs GRANT INSERT", roles, table))
	}
}

// checkEdit fails if the configuration is refused, and reports the steps that it needs. It must precede all changes.
func (s *target) checkEdit(ctx context.Context) error {
	differences, err := database.CompareOn(ctx, s.DB, s.owner)
	if err := cmp.Or(err, differences.InitErr(s.DB.AcceptGap)); err != nil {
		return err
	}
	for _, d := range differences.With(configchange.NeedsStep) {
		s.did(d.Sentence())
	}
	return nil
}

// namesakesSQL returns each of the tables $1 that does not exist, together with each table of its name in another schema.
const namesakesSQL = `/* walferry:namesakes */ select wanted, nspname || '.' || relname
	from unnest($1::text[]) as wanted, pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
	where relname = split_part(wanted, '.', 2) and relkind in ('r', 'p') and relpersistence <> 't' and not relispartition
		and nspname not in ('pg_catalog', 'information_schema')
		and wanted not in (select nspname || '.' || relname from pg_catalog.pg_class join pg_catalog.pg_namespace n on n.oid = relnamespace)
	order by 1, 2`

// checkNamesakes fails before a table is created while the application may write to one of the same name in another schema, as it does with a
// search_path. It checks only the default schema, because a file that names another schema has chosen it.
func (s *target) checkNamesakes(ctx context.Context) error {
	wanted := []string{}
	for _, t := range s.DB.Database.Outbox {
		if strings.HasPrefix(t.Table, "public.") {
			wanted = append(wanted, t.Table)
		}
	}
	rows, _ := s.owner.Query(ctx, namesakesSQL, wanted) // CollectRows returns the error
	pairs, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Missing, Namesake string }])
	if err != nil {
		return fmt.Errorf("look for the outbox tables in other schemas: %w", err)
	}
	if len(pairs) == 0 {
		return nil
	}
	files := []*history.Config{s.DB.Sources()}
	for _, other := range s.DB.Neighbours() {
		files = append(files, database.Settings{Database: other}.Sources())
	}
	for _, p := range pairs {
		inFile := slices.ContainsFunc(files, func(c *history.Config) bool { return !c.Unlisted(p.Namesake) })
		if inFile {
			continue
		}
		return hint.Errorf("if that is the outbox, name it in outbox.table, or write a new file with "+quote.Command("--table %s. ", p.Namesake)+
			"To have both tables, first run the SQL of `walferry init --print`", "table %s does not exist, but table %s does", p.Missing, p.Namesake)
	}
	return nil
}

// BeforeSlot is Run up to the slot, for a database that is polled so far.
func BeforeSlot(ctx context.Context, db database.DB, did func(string)) error {
	if err := CheckSubscribersOfRepair(ctx, db, did); err != nil { // polling has had all tables, unless one was dropped
		return err
	}
	s := &setup{target: target{DB: db, did: did}}
	defer s.close(ctx)
	return commands.Steps(ctx, s.connect, s.ensureReplicationRole, s.prepareState, s.ensureTables)
}

// CheckBeforeSlot fails if BeforeSlot would lack a right in Postgres. It tries the statements in a transaction that it rolls back.
func CheckBeforeSlot(ctx context.Context, db database.DB) error {
	s := &setup{target: target{DB: db, did: func(string) {}}}
	defer s.close(ctx)
	_, s.tables = s.DB.Tables()
	begin := func(ctx context.Context) error {
		_, err := s.owner.Exec(ctx, "begin; set local lock_timeout = '10s'")
		return err
	}
	if err := commands.Steps(ctx, s.connect, begin, s.ensureReplicationRole); err != nil {
		return err
	}
	err := s.tryPublication(ctx)
	_, _ = s.owner.Exec(ctx, "rollback") // if it fails, closing the connection does the same
	if err != nil {
		return s.explainPublish(ctx, fmt.Errorf("set up publication %q: %w", s.DB.Database.Publication, err), s.tables, s.grantCreateSQL())
	}
	return nil
}

// readPolling returns the record of polling under the name of a database that reads the WAL, or nil.
func (s *target) readPolling(ctx context.Context) (*poll.Record, error) {
	return poll.Entry{Name: s.DB.Database.Name}.Find(ctx, s.owner)
}

// switchedSlot returns the name of the slot that `walferry switch-to-wal` makes.
func (s *target) switchedSlot() string {
	return (&config.Database{Name: s.DB.Database.Name, Source: config.SourcePoll}).StateName()
}

// hasSwitched reports whether `walferry switch-to-wal` has ended the polling under this name. It fails if polling has not ended, or if the
// configuration names another slot than that of the switch.
func (s *target) hasSwitched(ctx context.Context) (bool, error) {
	switch r, err := s.readPolling(ctx); {
	case err != nil, r == nil:
		return false, err
	case r.Switched == "":
		return false, source.ErrStillPolled
	case s.DB.Database.Slot != s.switchedSlot():
		return false, hint.Errorf("set slot: "+s.switchedSlot(), "`walferry switch-to-wal` has made another slot, which has the events since then")
	}
	return true, nil
}

// ensureRole creates walferry's role, grants its missing privileges, and connects as that role. replicates adds the right to
// replicate. Without --admin-dsn it does nothing.
func (s *target) ensureRole(ctx context.Context, replicates bool) error {
	if s.DB.Admin == nil {
		return nil
	}
	own, err := s.DB.ConnConfig()
	if err != nil {
		return err
	}
	create := "CREATE ROLE " + s.role + " LOGIN"
	if own.Password != "" {
		create += " PASSWORD " + pg.QuoteLiteral(scramSHA256(own.Password))
	}
	database := pg.QuoteIdentifier(s.owner.Config().Database)
	replicate := replication.GrantSQL(ctx, s.owner, own.User)
	toReplicate := []string{"LOGIN", "REPLICATION"}
	if strings.HasPrefix(replicate, "GRANT") {
		toReplicate = []string{"membership in rds_replication"}
	}
	var change roleChange
	defer func() { s.reportRole(change) }() // also if a later statement fails
	for _, right := range []struct {
		missing, grant, did string
		attributes          []string
	}{
		{"not exists(select from pg_catalog.pg_roles where rolname = $1)", create, "created role " + s.role, []string{"LOGIN"}},
		{
			fmt.Sprint(replicates) + ` and not exists(select from pg_catalog.pg_roles r where rolname = $1 and (rolsuper or rolreplication or exists(
				select from pg_catalog.pg_auth_members m join pg_catalog.pg_roles g on g.oid = roleid where member = r.oid and g.rolname = 'rds_replication')))`,
			replicate, "gave role " + s.role + " the permission to replicate", toReplicate,
		},
		{
			fmt.Sprint(s.DB.Database.AWSIAM, ` and not exists(select from pg_catalog.pg_roles where rolname = 'rds_iam' and pg_has_role($1, oid, 'MEMBER'))`),
			"GRANT rds_iam TO " + s.role, "let role " + s.role + " log in by IAM",
			[]string{"membership in rds_iam"},
		},
		{
			"not has_database_privilege($1, current_database(), 'CONNECT')",
			"GRANT CONNECT ON DATABASE " + database + " TO " + s.role, "let role " + s.role + " connect to database " + database, nil,
		},
	} {
		missing, err := s.ask(ctx, "role "+s.role, "/* walferry:role */ select "+right.missing, own.User)
		if err == nil && missing {
			report := s.granted
			if right.attributes != nil {
				report = s.detail
			}
			if err = searchpath.Exec(ctx, s.owner, right.grant); err == nil {
				report(right.did)
				change.created = change.created || right.grant == create
				change.attributes = append(change.attributes, right.attributes...)
			}
		}
		if refused, ok := errors.AsType[*pgconn.PgError](err); ok && right.grant == create && own.Password != "" && refusesHash(refused) {
			return hint.Errorf("walferry sends only a hash of the password, which some providers refuse, such as Neon. Then create the role yourself, "+
				"in the provider's console or by CREATE ROLE "+s.role+" LOGIN PASSWORD '…', and run `walferry init` again", "create role %s: %v", s.role, err)
		}
		if err != nil {
			advice := "use an administrator who may create roles and grant their rights"
			if right.grant == replicate {
				advice = "the administrator must be able to replicate too: " + replication.GrantSQL(ctx, s.owner, s.owner.Config().User) +
					"; -- as a superuser, or on a managed service as its administrator (docs/guides/providers.md)"
			}
			return s.explain(fmt.Errorf("set up role %s: %w", s.role, err), advice)
		}
	}
	return s.connectOwn(ctx)
}

// roleChange is what ensureRole has done to the role itself. That holds in all databases, and outlasts `walferry drop`.
type roleChange struct {
	created    bool
	attributes []string // and memberships
}

func (s *target) reportRole(change roleChange) {
	attributes := strings.Join(slices.Compact(change.attributes), ", ")
	switch {
	case change.created:
		s.did("created role " + s.role + " with " + attributes)
	case attributes != "":
		s.did("changed role " + s.role + ", which now has " + attributes)
	}
}

// noteSuperuser tells the user if walferry's role is a superuser, and so has more privileges than it needs.
func (s *target) noteSuperuser(context.Context) error {
	if s.conn.PgConn().ParameterStatus("is_superuser") == "on" {
		s.detail("note: the dsn names a superuser. For production, put a dedicated role into the dsn, and run `walferry init` again with --admin-dsn")
	}
	return nil
}

// cannotLogIn reports whether the server rejects the role or its password.
func cannotLogIn(err error) bool {
	return match.SQLClass(pgerrcode.InvalidAuthorizationSpecification)(err)
}

// refusesHash reports whether an error of CREATE ROLE may be that of a check which needs the password itself.
func refusesHash(e *pgconn.PgError) bool {
	return match.SQLState(pgerrcode.InternalError, pgerrcode.InvalidParameterValue,
		pgerrcode.FeatureNotSupported, pgerrcode.RaiseException)(e)
}

// scramSHA256 returns the SCRAM-SHA-256 verifier that Postgres stores for a password. Sending the verifier keeps the password out of server logs.
func scramSHA256(password string) string {
	const iterations = 4096
	salt := make([]byte, 16)
	_, _ = rand.Read(salt)                                                       // crypto/rand.Read never fails
	salted, _ := pbkdf2.Key(sha256.New, password, salt, iterations, sha256.Size) // fails only in FIPS mode, and not with SHA-256
	key := func(name string) []byte {
		mac := hmac.New(sha256.New, salted)
		mac.Write([]byte(name))
		return mac.Sum(nil)
	}
	stored := sha256.Sum256(key("Client Key"))
	b64 := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s", iterations, b64(salt), b64(stored[:]), b64(key("Server Key")))
}

// upkeepRights returns the privileges on the outbox tables that the options audit and keep need, or "".
func upkeepRights(db config.Database) string {
	switch {
	case db.Keep > 0:
		return "SELECT, DELETE"
	case db.Audit:
		return "SELECT"
	}
	return ""
}

// grantSQL gives privileges on a table to a role, whose name is quoted.
func grantSQL(rights string, t replication.Table, role string) string {
	return fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT %s ON %s TO %[2]s", pg.QuoteIdentifier(t.Schema), role, rights, t)
}

// ageIndexSQL returns a statement that creates the audit's index on the time column, unless there is one. It leaves a table alone that has ever had rows,
// because it would block its writers. It returns "" if the audit needs no such index, or if the table is external.
func ageIndexSQL(db config.Database, outbox config.Outbox, t replication.Table) string {
	if !db.Audit || outbox.TimeColumn == "" || outbox.External {
		return ""
	}
	return do(fmt.Sprintf(`IF EXISTS (SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute ON attrelid OPERATOR(pg_catalog.=) c.oid
  WHERE c.oid OPERATOR(pg_catalog.=) %s::pg_catalog.regclass AND attname OPERATOR(pg_catalog.=) %s AND pg_catalog.pg_has_role(relowner, 'USAGE')
    AND coalesce((SELECT pg_catalog.sum(pg_catalog.pg_relation_size(relid)) FROM pg_catalog.pg_partition_tree(c.oid)),
      pg_catalog.pg_relation_size(c.oid)) OPERATOR(pg_catalog.=) 0
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_index WHERE indrelid OPERATOR(pg_catalog.=) c.oid AND indkey[0] OPERATOR(pg_catalog.=) attnum AND indpred IS NULL)) THEN
  CREATE INDEX ON %s (%s);
END IF;`, pg.QuoteLiteral(t.String()), pg.QuoteLiteral(outbox.TimeColumn), t, pg.QuoteIdentifier(outbox.TimeColumn)))
}

// upkeepSQL is the part of SQL for the options audit and keep.
func upkeepSQL(db config.Database, role string) (sql string) {
	rights := upkeepRights(db)
	if rights == "" {
		return ""
	}
	_, tables := database.Settings{Database: db}.Tables()
	for i, t := range tables {
		outbox := db.Outbox[i]
		sql += optional(grantSQL(rights, t, pg.QuoteIdentifier(role))+";") + ageIndexSQL(db, outbox, t)
		if db.Audit && outbox.External && outbox.TimeColumn != "" {
			sql += comment(fmt.Sprintf("The audit needs this index, unless the table has it:  CREATE INDEX ON %s (%s);", t, pg.QuoteIdentifier(outbox.TimeColumn)))
		}
	}
	return "-- The options audit and keep need " + rights + " on each outbox table.\n" + sql + "\n"
}

// prepareUpkeep provides what the options audit and keep need, as far as the roles may, and says what is still missing.
func (s *target) prepareUpkeep(ctx context.Context) error {
	rights := upkeepRights(s.DB.Database)
	if rights == "" {
		return nil
	}
	_, tables := s.DB.Tables()
	for i, t := range tables {
		sql := ageIndexSQL(s.DB.Database, s.DB.Database.Outbox[i], t)
		if s.DB.Admin != nil {
			sql += grantSQL(rights, t, s.role)
		}
		if sql == "" {
			continue
		}
		err := searchpath.Exec(ctx, s.owner, lockInitSQL+"set local lock_timeout = '1s';"+sql)
		switch {
		case err != nil: // events can flow without it
			s.did(fmt.Sprintf("warning: table %s is not prepared for the options audit and keep: %v", t, err))
		case s.DB.Admin != nil:
			s.granted(fmt.Sprintf("role %s has %s on table %s, for the options audit and keep", s.role, rights, t))
		}
	}
	if keep := s.DB.Database.Keep; s.newTable && keep > 0 {
		s.did("delivered rows are deleted after " + plural.Duration(keep) + ", as keep says")
	}

	found, err := doctorchecks.CheckUpkeep(ctx, s.DB, s.conn)
	for _, f := range found {
		s.did(f.Label() + ": " + f.Sentence())
	}
	return err
}

func (s *target) register(ctx context.Context, subscribersReady bool) error {
	if err := s.connectOwner(ctx); err != nil {
		return err
	}
	publications, err := wouldPublish(ctx, s.DB, s.owner, listTables)
	if err != nil {
		return err
	}
	if len(publications) > 0 {
		shares, err := s.sharesTable(ctx)
		if err != nil {
			return err
		}
		if !shares || !subscribersReady {
			s.did("note: " + readers.WhyOmitted(publications))
			return nil
		}
	}
	if _, err := s.DB.Resolve(ctx, s.owner); err != nil {
		return err
	}
	own, err := s.DB.ConnConfig()
	if err != nil {
		return err
	}
	sql := readers.SchemaSQL
	if s.DB.Admin != nil {
		sql += readers.GrantSQL(own.User)
	}
	if err := searchpath.Exec(ctx, s.owner, sql); err != nil {
		return fmt.Errorf("create schema walferry_readers: %w", err)
	}
	list, err := readers.Read(ctx, s.owner, &s.DB.Database)
	if err != nil {
		return err
	}
	if err := list.Register(ctx, s.owner, &s.DB.Database); err != nil {
		return err
	}
	if !list.Has(readers.NameOf(&s.DB.Database)) { // it has the entries from before the registration
		s.noteAbsent(ctx, list)
	}
	return list.ForgetFormer(ctx, s.owner)
}

// noteAbsent tells a new reader of those that may have come with a copy of the database. It removes none, because they look the same after a
// failover or a move.
func (s *target) noteAbsent(ctx context.Context, list *readers.List) {
	list.Expect(s.DB.Neighbours())
	absent, _ := list.Absent(ctx, s.owner) // `walferry prune` names them too
	for _, e := range absent {
		s.did("note: " + e.Reader + " is listed as a reader, but does not seem to run here. No row is deleted before it has passed it. " + e.HowToForget())
	}
}

func (s *target) grantPolling(ctx context.Context) error {
	role := s.conn.Config().User
	hasSchema, err := s.ask(ctx, "schema walferry_poll", "/* walferry:exists */ select to_regnamespace('walferry_poll') is not null")
	if err != nil {
		return err
	}
	var grants []string
	if hasSchema {
		grants = append(grants, poll.GrantSQL(role))
	}
	tables := poll.New(s.DB).Tables
	for i := range tables {
		exists, err := tables[i].Describe(ctx, s.owner)
		if err != nil {
			return err
		}
		if exists {
			grants = append(grants, tables[i].DDL().GrantSQL(role))
		}
	}
	for _, sql := range grants {
		if err := searchpath.Exec(ctx, s.owner, sql); err != nil {
			return s.explain(fmt.Errorf("let role %s poll: %w", s.role, err), "as the owner: "+sql)
		}
	}
	s.did("role " + s.role + " has the rights that polling needs")
	return nil
}

func (s *target) hasTable(ctx context.Context, t replication.Table) (bool, error) {
	return s.ask(ctx, "table "+t.String(), `/* walferry:exists */ select exists(select from pg_catalog.pg_class
		where relname = $2 and relnamespace = (select oid from pg_catalog.pg_namespace where nspname = $1))`, t.Schema, t.Name)
}

// sharesTable reports whether there is a sign of another reader of an outbox table.
func (s *target) sharesTable(ctx context.Context) (bool, error) {
	o := s.DB
	if _, err := o.ResolveAll(ctx, s.owner); err != nil {
		return false, err
	}
	list, err := readers.ReadWithSigns(ctx, s.owner, o.Settings)
	if err != nil {
		return false, err
	}
	list.Expect(o.Neighbours())
	return slices.ContainsFunc(slices.Concat(o.Database.Outbox, o.Database.Patterns), func(t config.Outbox) bool { return list.Shared(t.Table) }), nil
}

// warnOfTables reports what is wrong with the outbox tables. It fails only if new rows would never be published.
func (s *target) warnOfTables(ctx context.Context) error {
	found, err := commands.InspectTables(ctx, s.DB, s.owner)
	for _, f := range found {
		if f.Err != nil {
			return f.Err
		}
		s.did(f.Label() + ": " + f.Sentence())
	}
	return err
}
