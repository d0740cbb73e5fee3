package source

import (
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/quote"
)

// A copy of a database has the records of the original's readers, and nothing reliably shows that it is a copy: a snapshot even keeps the system
// identifier. The configuration of such a reader leads to the original. So advice removes another reader only with SQL for this database.

// ForgetPollerSQL deletes the progress of a poller, unless it is running.
func ForgetPollerSQL(name string) string {
	return "DELETE FROM walferry_poll.pollers WHERE name = " + quote.SQL(pg.QuoteLiteral(name)) + " AND expires < pg_catalog.now()"
}

// AdviceOnRival is for a configuration that would take rows from the poller with that name.
func AdviceOnRival(name string) string {
	return "if this database is a copy, run `" + ForgetPollerSQL(name) + "` in the copy, and try again. " +
		"Otherwise use that name, or progress.by: snapshot for both, or retire that walferry as docs/guides/install.md#remove says"
}
