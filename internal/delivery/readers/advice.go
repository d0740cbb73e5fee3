package readers

import (
	"strings"

	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/source"
)

// Advice says how the rows that the reader holds are released.
func (e *Entry) Advice() string {
	if e.unregistered && e.database == "" {
		return "it is not registered, so there is no record of which rows it has sent. If it reads this database, run `walferry init --config ITS_FILE`, " +
			"and `walferry init` for this walferry too, with --admin-dsn if a role may not write to schema walferry_readers. " + e.HowToForget()
	}
	if e.unregistered {
		return quote.Command("database %[1]s of this configuration is not registered as a reader: run `walferry init --database %[1]s`, "+
			"with --admin-dsn if its role may not write to schema walferry_readers", e.database)
	}
	if e.database != "" { // it is in use, so the advice is not to drop it
		return e.adviceForNeighbour()
	}
	next := "it releases them within minutes after it has published them"
	if e.Why != "" {
		next += "; `walferry doctor --config ITS_FILE` explains those that it keeps as " + quote.Text(e.Why)
	}
	return next + ". " + e.HowToForget()
}

func (e *Entry) adviceForNeighbour() string {
	if e.Why != "" {
		return quote.Command("`walferry prune --dry-run --keep 1s --database %s` says how to release those that it keeps as ", e.database) + quote.Text(e.Why)
	}
	return quote.Command("it releases them within minutes after it has published them; `walferry status --database %s` shows how far it is", e.database)
}

// HowToForget says how a reader is removed from this database. It names no command, because in a copy, the reader's
// configuration is that of the original.
func (e *Entry) HowToForget() string {
	var statements []string
	if !e.unregistered {
		statements = append(statements, quote.SQL(deleteSQL(e.Reader)))
	}
	if name, polls := strings.CutPrefix(e.Reader, pollerName("")); polls {
		statements = append(statements, source.ForgetPollerSQL(name))
	}
	const when = "If this database is a copy, or that reader is not used any more, "
	switch {
	case e.Reader == unnamedPoller:
		return when + "delete its row from walferry_poll.pollers in this database"
	case len(statements) == 0:
		return when + "`walferry status` shows the slot that it has left"
	}
	return when + "run `" + strings.Join(statements, "; ") + "` in this database"
}
