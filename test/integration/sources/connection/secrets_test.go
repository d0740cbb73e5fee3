package connection

import (
	"errors"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/world"
)

// testChangedPasswordOfPostgres changes it while a bridge runs, and ends first the connection that watches the server, and then all.
func testChangedPasswordOfPostgres(t *testing.T, worldOf *world.World, dsn string) {
	w := worldOf.In(t)
	file := certs.SecretFile(t, world.SecretPassword)
	w.Cfg.Databases[0].DSN, w.Cfg.Databases[0].PasswordFile = config.Secret(dsn), file
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	const watches = "usename = 'known' AND backend_type = 'client backend'"
	old := w.Query("SELECT max(pid)::text FROM pg_stat_activity WHERE " + watches)
	w.Exec("ALTER ROLE known PASSWORD '" + world.WrongPassword + "'")
	world.ReplacePassword(t, file, world.WrongPassword)
	w.Exec("SELECT pg_terminate_backend($1::text::int)", old)
	world.Await(t, "the watch to connect with the new password", func() error {
		if n := w.Query("SELECT count(*)::text FROM pg_stat_activity WHERE pid <> $1::text::int AND "+watches, old); n == "0" {
			return errors.New("it does not")
		}
		return nil
	})
	w.Exec("ALTER ROLE known PASSWORD '" + world.SecretPassword + "'") // and the file comes late
	w.Exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'known'")
	r.AwaitState(monitor.Waiting)
	world.ReplacePassword(t, file, world.SecretPassword)
	r.AwaitState(monitor.Streaming)
	r.Drain()
	r.KeepsSecrets()
}
