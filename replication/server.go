package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
)

// Server holds the identity and settings of a Postgres server.
type Server struct {
	SystemID      string // the cluster's system identifier, which its standbys share
	Timeline      uint32
	Version       int // as server_version_num: 180001
	Database      string
	SenderTimeout time.Duration // wal_sender_timeout; 0 if disabled
}

// Same reports whether s and o have the same system identifier and timeline. A
// promoted standby thus counts as a different server.
func (s *Server) Same(o *Server) bool { return s.SystemID == o.SystemID && s.Timeline == o.Timeline }

// ReadServer reads the server's identity and settings, and fails if they do not
// allow logical replication.
func ReadServer(ctx context.Context, conn *pgx.Conn) (Server, error) {
	s, problems, err := InspectServer(ctx, conn)
	if err == nil && len(problems) > 0 {
		err = problems[0]
	}
	return s, err
}

// InspectServer is like ReadServer, but returns every problem that prevents
// logical replication. err is set only if the query fails.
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

// CheckLocalOnly makes sure that the server can leave out changes with a
// replication origin.
func (s *Server) CheckLocalOnly() error {
	if s.Version < 160000 {
		return hint.Errorf("remove skip_replicated from the configuration", "skip_replicated needs Postgres 16 or later, the server is Postgres %d", s.Version/10000)
	}
	return nil
}

// SkipsAddedTables reports whether the server has a Postgres bug that was fixed
// in May 2025. Once a walsender has skipped a row of an unpublished table, it
// keeps skipping that table even after it is published. A new walsender sends
// those later rows.
func (s *Server) SkipsAddedTables() bool {
	fixed, ok := map[int]int{14: 18, 15: 13, 16: 9, 17: 5}[s.Version/10000]
	return ok && s.Version%10000 < fixed
}

// ErrInRecovery means that the server is a standby, but the primary is
// needed. A failover may be in progress.
var ErrInRecovery = errors.New("the server is a standby in recovery; walferry reads the primary (list several hosts with target_session_attrs=primary)")

// ReadWALEnd returns the position at which the primary writes its next WAL record.
func ReadWALEnd(ctx context.Context, conn *pgx.Conn) (event.LSN, error) {
	var end string
	if err := conn.QueryRow(ctx, `/* walferry:end */ select pg_current_wal_insert_lsn()::text`).Scan(&end); err != nil {
		return 0, fmt.Errorf("read the end of WAL: %w", err)
	}
	return event.ParseLSN(end)
}
