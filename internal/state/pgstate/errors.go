package pgstate

import (
	"errors"
	"fmt"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink"
)

var (
	errNoTables = errors.New("its tables do not exist")
	errForeign  = errors.New("somebody else's publication would contain them")
	errVersion  = errors.New("its tables have another version")
	errRights   = errors.New("walferry's role may not write to its tables")
	errNotOwner = errors.New("its tables are empty now, but belong to another role")
	errSilent   = fmt.Errorf("no answer within %s", timeout)
)

// storeError is any error of a statement of the store.
type storeError struct {
	store Store
	role  string
	err   error
}

func (e *storeError) Error() string { return e.store.Place() + ": " + e.err.Error() }

func (e *storeError) Unwrap() error { return e.err }

// AdminHint implements hint.NeedsAdmin, for tables that are missing.
func (e *storeError) AdminHint(command string) (string, bool) {
	applies := sqlState(e.err) == pgerrcode.UndefinedTable
	if errors.Is(e.err, errNoTables) {
		// --admin-dsn does not reach the database of state.dsn, and does not prepare the subscribers of a publication.
		applies = !e.store.Elsewhere && !errors.Is(e.err, errForeign)
	}
	return "let an administrator create them: " + command + ", or the SQL of `walferry init --print`", applies
}

// Classify returns the class of an error of the store, and a hint for the operator. ok is false for other errors, and for those that any
// connection to Postgres may have.
func Classify(err error) (class sink.Class, advice string, ok bool) {
	e, ok := errors.AsType[*storeError](err)
	if _, connecting := errors.AsType[*pgconn.ConnectError](err); !ok || connecting {
		return "", "", false
	}
	asAdmin, needsAdmin := e.AdminHint(hint.InitAsAdmin)
	switch code := sqlState(err); {
	case errors.Is(err, errForeign):
		return sink.Fatal, "`walferry init` prints the SQL that its subscribers need", true
	case errors.Is(err, errNoTables) && e.store.Elsewhere:
		return sink.Fatal, "give the role of state.dsn CREATE on its database, or let an administrator run there what `walferry init --print` prints for it", true
	case needsAdmin:
		return sink.Fatal, asAdmin, true
	case errors.Is(err, errVersion):
		return sink.Fatal, "use the walferry that wrote them, or a later one", true
	case errors.Is(err, errNotOwner):
		return sink.Fatal, "as their owner: DROP SCHEMA walferry_state CASCADE", true
	case errors.Is(err, errRights), code == pgerrcode.InsufficientPrivilege:
		return sink.Fatal, grantSQL(e.role), true
	case errors.Is(err, errSilent):
		return sink.Retry, "nothing is confirmed until the state can be written: is a synchronous standby down, or are the tables locked?", true
	case code == pgerrcode.DiskFull, code == pgerrcode.ReadOnlySQLTransaction:
		return sink.Retry, "nothing is confirmed until the state can be written: free some space, or let the database accept writes. " +
			"If the slot's WAL has filled the disk, docs/guides/state.md has the way out", true
	}
	return "", "", false
}

// LacksTables reports whether err says that the tables of a store in the database of the events do not exist.
func LacksTables(err error) bool {
	e, ok := errors.AsType[*storeError](err)
	return ok && !e.store.Elsewhere && errors.Is(err, errNoTables)
}

func sqlState(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}

// unlessMissing returns nil if err only says that the store was never prepared.
func unlessMissing(err error) error {
	if errors.Is(err, errNoTables) {
		return nil
	}
	return err
}

// IsElsewhere reports whether err is that of a store with a DSN of its own.
func IsElsewhere(err error) bool {
	e, ok := errors.AsType[*storeError](err)
	return ok && e.store.Elsewhere
}
