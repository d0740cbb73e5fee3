//go:build pooler

package services

import (
	"net/url"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestServicesThroughPgBouncer(t *testing.T) {
	pg, err := site.SharedPostgres(servers.NewestPostgres)
	must(t, err)
	pooler, err := servers.PgBouncer(t.Context(), pg, "pool_mode = transaction", "server_round_robin = 1")
	must(t, err)
	t.Cleanup(func() { must(t, pooler.Close()) })
	for _, mode := range []string{"cache_describe", "exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			pooled := func() (*database, string) {
				db := newDatabase(t, func() (string, error) { return pg.DSN("postgres"), nil }, "")
				return db, changed(t, db.dsn, func(u *url.URL) { u.Host = pooler.Addr() })
			}

			db, dsn := pooled()
			newInbox(t, db)
			checkLimits(t, dsn, mode)

			db, dsn = pooled()
			checkSagas(db, withParameter(t, dsn, "default_query_exec_mode", mode))

			db, dsn = pooled()
			checkFrozenParticipant(db, withParameter(t, dsn, "default_query_exec_mode", mode))
		})
	}
}
