package replication

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
)

// untimed turns off the settings that end long or idle sessions. A walsender needs that too: it decodes each transaction in a transaction
// of its own, and transaction_timeout would end the stream if that takes long. tcp_user_timeout would end a connection whose socket stays full,
// because the broker is slow or a catch-up runs.
var untimed = map[string]string{
	"statement_timeout": "0", "lock_timeout": "0", "transaction_timeout": "0", "idle_session_timeout": "0", "idle_in_transaction_session_timeout": "0",
	"tcp_user_timeout": "0",
}

// applySettings gives a new session the settings and no timeouts, and reads them back. The start-up packet would not do: a proxy may drop
// what is in it without an error. Settings that the server does not have are left out, as transaction_timeout before Postgres 17.
func applySettings(ctx context.Context, conn *pgconn.PgConn, settings map[string]string) error {
	wanted := maps.Clone(untimed)
	maps.Copy(wanted, settings)
	var list []string
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		optional := untimed[name] != ""
		list = append(list, fmt.Sprintf("(%s, %s, %t)", escapeLiteral(name), escapeLiteral(wanted[name]), optional))
	}
	from := " from (values " + strings.Join(list, ", ") + ") wanted(name, value, optional) where not optional or pg_catalog.current_setting(name, true) is not null"
	set, err := queryRows(ctx, conn, "/* walferry:settings */ select name, pg_catalog.set_config(name, value, false)"+from)
	if err != nil {
		return fmt.Errorf("apply the session's settings: %w", err)
	}
	kept, err := queryRows(ctx, conn, "/* walferry:settings */ select name, pg_catalog.current_setting(name)"+from)
	if err != nil {
		return fmt.Errorf("read the session's settings back: %w", err)
	}
	var lost []string
	for i, row := range set {
		if i >= len(kept) || string(kept[i][1]) != string(row[1]) {
			lost = append(lost, string(row[0]))
		}
	}
	if len(lost) > 0 {
		return hint.Errorf(connectDirectly, "the session does not keep its settings: %s", strings.Join(lost, ", "))
	}
	return nil
}

// escapeLiteral quotes a string as an SQL literal, whatever standard_conforming_strings is.
func escapeLiteral(text string) string {
	return "E" + QuoteLiteral(strings.ReplaceAll(text, `\`, `\\`))
}

// queryRows runs one statement that returns at least one row.
func queryRows(ctx context.Context, conn *pgconn.PgConn, sql string) ([][][]byte, error) {
	results, err := conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		return nil, err
	}
	if len(results) == 0 || len(results[0].Rows) == 0 {
		return nil, hint.Errorf(connectDirectly, "a query that has a result in Postgres has none here")
	}
	return results[0].Rows, nil
}

// backendPID asks for the ID of the server's process. conn.PID is only what to cancel queries with: a proxy makes up its own.
func backendPID(ctx context.Context, conn *pgconn.PgConn) (string, error) {
	rows, err := queryRows(ctx, conn, "/* walferry:pid */ select pg_catalog.pg_backend_pid()")
	if err != nil {
		return "", fmt.Errorf("ask for the session's process ID: %w", err)
	}
	return string(rows[0][0]), nil
}

const connectDirectly = "use the address of Postgres itself: port 5432 instead of 6432 or 6543, or the provider's host for direct connections"

// secondClientTimeout limits the wait for a second session. A pooler that gives each client its own may have none left.
const secondClientTimeout = 3 * time.Second

// refusePooler fails if conn shares its session with other clients. Our settings and advisory locks would stay behind for them, and
// would not hold for us. It changes nothing in the session.
//
// A proxy that keeps a session for each client is fine. It differs from a pooler only in how it treats two clients, so a second one joins.
// Whether a pooler hands out the session that was used last or the next in turn, the clients meet in one, or one of them gets two.
func refusePooler(ctx context.Context, conn *pgconn.PgConn, cfg *pgconn.Config) error {
	pid, err := backendPID(ctx, conn)
	if err != nil || pid == strconv.FormatUint(uint64(conn.PID()), 10) {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, secondClientTimeout)
	defer cancel()
	second, err := pgconn.ConnectConfig(waiting, cfg)
	if err == nil { // else the first client must tell alone
		defer closeConn(ctx, second)
	} else {
		second = nil
	}
	for range 4 { // other clients may disturb the pooler's order
		var others string
		if second != nil {
			others, _ = backendPID(waiting, second) // likewise
		}
		for range 2 {
			mine, err := backendPID(ctx, conn)
			if err != nil {
				return err
			}
			if mine != pid || mine == others {
				return hint.Errorf(connectDirectly, "%s is a connection pooler, such as PgBouncer, whose clients share sessions", conn.Conn().RemoteAddr())
			}
		}
	}
	return nil
}
