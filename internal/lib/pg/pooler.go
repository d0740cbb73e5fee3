package pg

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
)

// PIDSQL asks for the ID of the server's process. conn.PID is only what to cancel queries with: a proxy makes up its own.
const PIDSQL = "/* walferry:pid */ select pg_catalog.pg_backend_pid()"

func backendPID(ctx context.Context, conn *pgconn.PgConn) (string, error) {
	results, err := query(ctx, conn, PIDSQL)
	if err != nil {
		return "", fmt.Errorf("ask for the session's process ID: %w", err)
	}
	return string(results[0][0][0]), nil
}

// ConnectDirectly is the advice for a pooler where walferry needs a session of its own.
const ConnectDirectly = "use the address of Postgres itself: port 5432 instead of 6432 or 6543, or the provider's host for direct connections"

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
		defer Close(ctx, second)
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
				return hint.Errorf(ConnectDirectly, "%s is a connection pooler, such as PgBouncer, whose clients share sessions", conn.Conn().RemoteAddr())
			}
		}
	}
	return nil
}
