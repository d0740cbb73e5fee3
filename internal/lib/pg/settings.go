package pg

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
)

// untimed turns off the settings that end long or idle sessions. A walsender needs that too: it decodes each transaction in a transaction
// of its own, and transaction_timeout would end the stream if that takes long. tcp_user_timeout would end a connection whose socket stays full,
// because the broker is slow or a catch-up runs. default_transaction_deferrable would let each query wait for the services' open transactions.
var untimed = map[string]string{
	"statement_timeout": "0", "lock_timeout": "0", "transaction_timeout": "0", "idle_session_timeout": "0", "idle_in_transaction_session_timeout": "0",
	"tcp_user_timeout": "0", "default_transaction_deferrable": "off",
}

// textFormat holds the session settings that control how Postgres prints values. They make the output independent of role and database defaults.
var textFormat = map[string]string{
	"client_encoding":     "UTF8",
	"DateStyle":           "ISO, MDY",
	"TimeZone":            "UTC",
	"IntervalStyle":       "postgres",
	"extra_float_digits":  "1",
	"bytea_output":        "hex",
	"client_min_messages": "warning", // the level at which Postgres 18 reports that it skips a publication
}

// withTextFormat returns settings together with those that print values as the replication stream does.
func withTextFormat(settings map[string]string) map[string]string {
	all := maps.Clone(textFormat)
	maps.Copy(all, settings)
	return all
}

// Apply gives a new session the settings and no timeouts, and reads them back. The start-up packet would not do: a proxy may drop
// what is in it without an error. Settings that the server does not have are left out, as transaction_timeout before Postgres 17.
//
// The statements in also follow the settings, in the same round trip. Apply returns the rows of each.
func Apply(ctx context.Context, conn *pgconn.PgConn, settings map[string]string, also ...string) ([]Rows, error) {
	wanted := maps.Clone(untimed)
	maps.Copy(wanted, settings)
	var list []string
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		optional := untimed[name] != ""
		list = append(list, fmt.Sprintf("(%s, %s, %t)", Literal(name), Literal(wanted[name]), optional))
	}
	from := " from (values " + strings.Join(list, ", ") + ") wanted(name, value, optional) where not optional or pg_catalog.current_setting(name, true) is not null"
	setSQL := "/* walferry:settings */ select name, pg_catalog.set_config(name, value, false)" + from
	set, err := query(ctx, conn, append([]string{setSQL}, also...)...)
	if err != nil {
		return nil, fmt.Errorf("apply the session's settings: %w", err)
	}
	// This is a request of its own, because a proxy may give each request another session.
	kept, err := query(ctx, conn, "/* walferry:settings */ select name, pg_catalog.current_setting(name)"+from)
	if err != nil {
		return nil, fmt.Errorf("read the session's settings back: %w", err)
	}
	var lost []string
	for i, row := range set[0] {
		if i >= len(kept[0]) || string(kept[0][i][1]) != string(row[1]) {
			lost = append(lost, string(row[0]))
		}
	}
	if len(lost) > 0 {
		return nil, hint.Errorf(ConnectDirectly, "the session does not keep its settings: %s", strings.Join(lost, ", "))
	}
	return set[1:], nil
}

// Rows are the result of one statement, as text.
type Rows [][][]byte

// query runs statements in one request. Each must return at least one row.
func query(ctx context.Context, conn *pgconn.PgConn, statements ...string) (all []Rows, _ error) {
	results, err := conn.Exec(ctx, strings.Join(statements, ";")).ReadAll()
	if err != nil {
		return nil, err
	}
	for i := range statements {
		if i >= len(results) || len(results[i].Rows) == 0 {
			return nil, hint.Errorf(ConnectDirectly, "a query that has a result in Postgres has none here")
		}
		all = append(all, results[i].Rows)
	}
	return all, nil
}
