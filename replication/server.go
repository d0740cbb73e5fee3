package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pghosts"
	"github.com/walferry/walferry/internal/lib/pgsession"
)

// Server holds the identity and settings of a Postgres server.
type Server struct {
	SystemID      string // the cluster's system identifier, which its standbys share
	Timeline      uint32
	Version       int // as server_version_num: 180001
	Database      string
	SenderTimeout time.Duration // wal_sender_timeout; 0 if disabled
}

// Same reports whether s and o have the same system identifier and timeline. A promoted standby thus counts as a different server.
func (s *Server) Same(o *Server) bool { return s.SystemID == o.SystemID && s.Timeline == o.Timeline }

// ReadServer reads the server's identity and settings, and fails if they do not allow logical replication.
func ReadServer(ctx context.Context, conn *pgx.Conn) (Server, error) {
	s, problems, err := InspectServer(ctx, conn)
	if err == nil && len(problems) > 0 {
		err = problems[0]
	}
	return s, err
}

// InspectServer is like ReadServer, but returns every problem that prevents logical replication. err is set only if the query fails.
func InspectServer(ctx context.Context, conn *pgx.Conn) (s Server, problems []error, err error) {
	var walLevel, encoding string
	var recovery bool
	err = conn.QueryRow(ctx, `/* walferry:server */ select (select system_identifier::text from pg_control_system()),
		case when pg_is_in_recovery() then 0 else ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint end,
		current_setting('server_version_num')::int, current_setting('wal_level'), pg_is_in_recovery(),
		current_setting('server_encoding'), current_database()::text,
		(select setting::bigint * 1000000 from pg_catalog.pg_settings where name = 'wal_sender_timeout')`).
		Scan(&s.SystemID, &s.Timeline, &s.Version, &walLevel, &recovery, &encoding, &s.Database, &s.SenderTimeout)
	if err != nil {
		return s, nil, fmt.Errorf("read the server's settings: %w", explainRefusal(ctx, conn, err))
	}
	if s.Version < 140000 {
		problems = append(problems, hint.Errorf("walferry needs Postgres 14 or later", "the server is Postgres %d", s.Version/10000))
	}
	if recovery {
		problems = append(problems, ErrInRecovery)
	}
	if !decodes(walLevel, s.Version) {
		problems = append(problems, walLevelError(ctx, conn, walLevel))
	}
	if encoding == "SQL_ASCII" {
		problems = append(problems, hint.Errorf("bytes that are not UTF-8 would stop the walsender permanently; move the outbox to a database with a real encoding",
			"database %q has encoding SQL_ASCII", s.Database))
	}
	return s, problems, nil
}

// CheckLocalOnly makes sure that the server can leave out changes with a replication origin.
func (s *Server) CheckLocalOnly() error {
	if s.Version < 160000 {
		return hint.Errorf("remove skip_replicated from the configuration", "skip_replicated needs Postgres 16 or later, the server is Postgres %d", s.Version/10000)
	}
	return nil
}

// SkipsAddedTables reports whether the server has a Postgres bug that was fixed in May 2025. Once a walsender has skipped a row of an unpublished
// table, it keeps skipping that table even after it is published. A new walsender sends those later rows.
func (s *Server) SkipsAddedTables() bool {
	fixed, ok := map[int]int{14: 18, 15: 13, 16: 9, 17: 5}[s.Version/10000]
	return ok && s.Version%10000 < fixed
}

var (
	// ErrInRecovery means that the server is a standby, but the primary is needed. A failover may be in progress.
	ErrInRecovery = errors.New("the server is a standby in recovery; walferry reads the primary (list several hosts with target_session_attrs=primary)")
	// ErrOtherServer means that two connections with the same DSN reached different servers. A failover may be in progress.
	ErrOtherServer = errors.New("two connections of one DSN lead to different servers")
)

// ConnectSQL opens an ordinary SQL connection with the simple query protocol, and disables any timeouts that are set for the role or database.
// It refuses a pooler whose clients share sessions.
func ConnectSQL(ctx context.Context, cfg *pgx.ConnConfig) (*pgx.Conn, error) {
	conn, _, err := pgsession.Connect(ctx, cfg, nil)
	return conn, err
}

// ConnectToRead is like ConnectSQL, but the session prints values exactly as the replication stream does. It also applies the given settings.
func ConnectToRead(ctx context.Context, cfg *pgx.ConnConfig, settings map[string]string) (*pgx.Conn, error) {
	conn, _, err := pgsession.Connect(ctx, cfg, pgsession.WithTextFormat(settings))
	return conn, err
}

// walsenderConn is a replication connection.
type walsenderConn struct {
	conn      *pgconn.PgConn
	pid       string // of the server's process, in the form of Slot.ActivePID
	timelines Timelines
}

// connectWalsender opens a replication connection and reads the timeline history. It fails with ErrOtherServer unless it reaches the given server.
// application is used as application_name, unless the DSN sets one.
func connectWalsender(ctx context.Context, cfg *pgx.ConnConfig, application string, server Server) (w walsenderConn, err error) {
	cfg = pghosts.Ordered(ctx, cfg)
	cfg.RuntimeParams["replication"] = "database"
	cfg.RuntimeParams["application_name"] = cmp.Or(cfg.RuntimeParams["application_name"], application)
	connect := func() (*pgconn.PgConn, error) { return pgconn.ConnectConfig(ctx, &cfg.Config) }
	if w.conn, err = pghosts.MakingRoom(ctx, cfg, connect); err != nil {
		return w, fmt.Errorf("connect to Postgres for replication: %w", pgsession.OnOneLine(err))
	}
	results, err := pgsession.Apply(ctx, w.conn, pgsession.WithTextFormat(nil), pgsession.PIDSQL)
	if err == nil {
		w.pid = string(results[0][0][0])
		w.timelines, err = readTimelines(ctx, w.conn, server)
	}
	if err != nil {
		pgsession.Close(ctx, w.conn)
		return walsenderConn{}, err
	}
	return w, nil
}

func readTimelines(ctx context.Context, conn *pgconn.PgConn, server Server) (Timelines, error) {
	id, err := pglogrepl.IdentifySystem(ctx, conn)
	if sqlState(err) == pgerrcode.SyntaxError {
		return nil, hint.Errorf(pgsession.ConnectDirectly, "a pooler or proxy has made the replication connection an ordinary one")
	}
	if err != nil {
		return nil, fmt.Errorf("identify system: %w", err)
	}
	if !server.Same(&Server{SystemID: id.SystemID, Timeline: uint32(id.Timeline)}) {
		return nil, ErrOtherServer
	}
	var history pglogrepl.TimelineHistoryResult
	if id.Timeline > 1 { // timeline 1 has no history file
		history, err = pglogrepl.TimelineHistory(ctx, conn, id.Timeline)
		if withheld(err) && !conn.IsClosed() {
			return withoutHistory(server.Timeline), nil
		}
		if err != nil {
			return nil, fmt.Errorf("read the history of timeline %d: %w", id.Timeline, err)
		}
	}
	return ParseTimelines(server.Timeline, string(history.Content))
}

// withheld reports whether the server will not answer TIMELINE_HISTORY at another attempt either: it forbids the command, does not support
// it, or lacks the file.
func withheld(err error) bool {
	return match.SQLClass(pgerrcode.SyntaxErrorOrAccessRuleViolation)(err) ||
		match.SQLState(pgerrcode.FeatureNotSupported, pgerrcode.UndefinedFile, pgerrcode.InternalError)(err)
}

// ReadTimelines reads the timeline history over a new replication connection. It fails with ErrOtherServer unless it reaches the given server.
func ReadTimelines(ctx context.Context, cfg *pgx.ConnConfig, server Server) (Timelines, error) {
	w, err := connectWalsender(ctx, cfg, "walferry", server)
	if err == nil {
		pgsession.Close(ctx, w.conn)
	}
	return w.timelines, err
}

// GrantSQL returns the statement that lets a role create slots. Amazon RDS forbids the REPLICATION attribute, so there it grants rds_replication.
func GrantSQL(ctx context.Context, conn *pgx.Conn, role string) string {
	var rds bool
	err := conn.QueryRow(ctx, `/* walferry:role */ select exists(select from pg_catalog.pg_roles where rolname = 'rds_replication')`).Scan(&rds)
	if err == nil && rds {
		return "GRANT rds_replication TO " + QuoteIdentifier(role)
	}
	return "ALTER ROLE " + QuoteIdentifier(role) + " LOGIN REPLICATION"
}

// OpenTransactionsError formats an error for a timeout while waiting for open transactions. Its hint explains how to find and end them.
func OpenTransactionsError(format string, args ...any) error {
	return hint.Errorf("end them, by pg_terminate_backend(pid) or, in its database, by ROLLBACK PREPARED 'gid': "+
		"SELECT pid::text AS pid_or_gid, datname, xact_start FROM pg_catalog.pg_stat_activity WHERE backend_xid IS NOT NULL "+
		"UNION ALL SELECT gid, database, prepared FROM pg_catalog.pg_prepared_xacts ORDER BY xact_start", format, args...)
}

// QuoteIdentifier quotes name as an SQL identifier.
func QuoteIdentifier(name string) string { return pgx.Identifier{name}.Sanitize() }

// QuoteLiteral quotes a string as an SQL literal. It assumes that standard_conforming_strings is on.
func QuoteLiteral(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// sqlState returns the SQLSTATE of a server's error, or "".
func sqlState(err error) string {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.Code
	}
	return ""
}
