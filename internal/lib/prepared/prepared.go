// Package prepared spares Postgres the planning of statements that a loop repeats. It uses PREPARE and EXECUTE, so a
// transaction can still be one message.
//
// Each function also works on a connection for which Enable has not succeeded, and then prepares nothing. Pass only
// a fixed set of statements, outside of transactions.
package prepared

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
)

// replanAfter limits the age of a plan. Postgres keeps it while its tables grow, until they are analyzed.
const replanAfter = time.Minute

// onPrimary keeps Pgpool-II from sending a statement to a standby server.
const onPrimary = "/*NO LOAD BALANCE*/ "

// dataKey names the statements in the custom data of a connection.
const dataKey = "walferry/prepared"

// statements are those of a session, by their SQL. The map is nil if the session may be shared.
type statements map[string]*statement

type statement struct {
	name    string
	execute string    // the SQL that runs it
	values  string    // those that are a part of it
	planned time.Time // zero if the session does not have it
}

// Enable allows prepared statements if conn is known to have a session of its own, and gives that session the settings.
// Later calls do nothing.
//
// Most poolers that share sessions make up the process ID that they tell a client, but pgagroal passes on a real one. So
// with settings, which would break the queries of other clients, Postgres must also see the TCP port of conn. That
// excludes proxies, Unix sockets, and NAT that changes ports. Pass no settings only for a DSN that also serves replication.
func Enable(ctx context.Context, conn *pgx.Conn, settings map[string]string) {
	data := conn.PgConn().CustomData()
	if _, decided := data[dataKey]; decided {
		return
	}
	pg.ForbidReuse(conn)
	names := []string{"plan_cache_mode"}
	values := []string{"force_generic_plan"}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		names = append(names, name)
		values = append(values, settings[name])
	}
	anyPort := len(settings) == 0
	set, err := conn.Exec(ctx, onPrimary+`/* walferry:own */ select pg_catalog.set_config(name, value, false)
		from unnest($1::pg_catalog.text[], $2::pg_catalog.text[]) as wanted(name, value)
		where pg_catalog.pg_backend_pid() operator(pg_catalog.=) $3::bigint
			and ($4::boolean or pg_catalog.inet_client_port() operator(pg_catalog.=) $5::int)`,
		names, values, conn.PgConn().PID(), anyPort, pg.LocalPort(conn))
	var known statements
	if err == nil && set.RowsAffected() > 0 {
		known = statements{}
	}
	data[dataKey] = known
}

// Statement returns SQL that runs sql. If ok is true, that is an EXECUTE, and the values for any parameters must follow
// in parentheses. Otherwise it is sql itself.
func Statement(ctx context.Context, conn *pgx.Conn, sql string) (_ string, ok bool) {
	return prepare(ctx, conn, sql, nil)
}

// Query is conn.Query. The values become a part of the statement, so that it has the same plan as without this package.
// A plan for any values would expect a few elements in an array that has thousands.
func Query(ctx context.Context, conn *pgx.Conn, sql string, values ...any) (pgx.Rows, error) {
	if execute, ok := prepare(ctx, conn, sql, values); ok {
		return conn.Query(ctx, execute)
	}
	return conn.Query(ctx, sql, values...)
}

// QueryRow is Query for one row.
func QueryRow(ctx context.Context, conn *pgx.Conn, sql string, values ...any) pgx.Row {
	if execute, ok := prepare(ctx, conn, sql, values); ok {
		return conn.QueryRow(ctx, execute)
	}
	return conn.QueryRow(ctx, sql, values...)
}

// label matches the comment that names a statement in pg_stat_activity.
var label = regexp.MustCompile(`^/\* walferry:\w+ \*/ `)

// prepare returns sql and false after an error, which the caller then gets from running it.
func prepare(ctx context.Context, conn *pgx.Conn, sql string, values []any) (execute string, ok bool) {
	known, _ := conn.PgConn().CustomData()[dataKey].(statements)
	if known == nil {
		return sql, false
	}
	s := known[sql]
	if s == nil {
		name := fmt.Sprint("walferry_", len(known))
		s = &statement{name: name, execute: onPrimary + label.FindString(sql) + "execute " + name}
		known[sql] = s
	}
	quoted := fmt.Sprintf("%q", values)
	if s.values != quoted || time.Since(s.planned) >= replanAfter {
		if s.replace(ctx, conn, sql, values) != nil {
			return sql, false
		}
		s.values = quoted
	}
	return s.execute, true
}

func (s *statement) replace(ctx context.Context, conn *pgx.Conn, sql string, values []any) (err error) {
	if !s.planned.IsZero() {
		if _, err := conn.Exec(ctx, onPrimary+"deallocate "+s.name); err != nil {
			return err
		}
		s.planned = time.Time{}
	}
	sql = onPrimary + "prepare " + s.name + " as " + sql
	if len(values) == 0 { // pgx would miss the values of the parameters
		err = conn.PgConn().Exec(ctx, sql).Close()
	} else {
		_, err = conn.Exec(ctx, sql, values...)
	}
	if err == nil {
		s.planned = time.Now()
	}
	return err
}
