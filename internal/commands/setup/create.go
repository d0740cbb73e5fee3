package setup

import (
	"fmt"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/webroles"
)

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

// sayRevoked reports a result of webroles.Exec.
func (s *target) sayRevoked(table, roles string) {
	if roles != "" {
		s.did(fmt.Sprintf("revoked the default privileges of %s on table %s, so that web clients cannot read or forge events. "+
			"A trigger that writes events for them must be SECURITY DEFINER, and a service needs GRANT INSERT", roles, table))
	}
}
