// Package match builds predicates on errors.
package match

import (
	"errors"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"
)

// Matcher reports whether an error is of some kind.
type Matcher func(error) bool

// Of matches errors of type E.
func Of[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

// When matches errors of type E that meet a condition.
func When[E error](condition func(E) bool) Matcher {
	return func(err error) bool {
		e, ok := errors.AsType[E](err)
		return ok && condition(e)
	}
}

// Is returns a matcher that reports whether errors.Is holds for any of the targets.
func Is(targets ...error) Matcher {
	return func(err error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
}

// TLSAlert matches an alert that the server has sent. crypto/tls does not export its type, but uses this Op for nothing else.
func TLSAlert(err error) bool {
	e, ok := errors.AsType[*net.OpError](err)
	return ok && e.Op == "remote error"
}

// TransactionTimeout is the SQLSTATE of Postgres 17 that package pgerrcode lacks.
const TransactionTimeout = "25P04"

// SQLState matches an error of Postgres that has one of the codes.
func SQLState(codes ...string) Matcher {
	return When(func(e *pgconn.PgError) bool { return slices.Contains(codes, e.Code) })
}

// SQLClass matches an error of Postgres that is in the class of one of the codes.
// Unlike the functions of pgerrcode, it also matches the codes of providers and of later versions.
func SQLClass(codes ...string) Matcher {
	const classLength = 2
	return When(func(e *pgconn.PgError) bool {
		return slices.ContainsFunc(codes, func(code string) bool { return strings.HasPrefix(e.Code, code[:classLength]) })
	})
}

// InternalError matches the class XX. Postgres gives it to damaged data, but also to each error without a code of its own.
func InternalError(err error) bool { return SQLClass(pgerrcode.InternalError)(err) }

// FunctionRefused matches the errors with which a server forbids, lacks or does not support a function, as some providers do.
func FunctionRefused(err error) bool {
	return SQLState(pgerrcode.InsufficientPrivilege, pgerrcode.UndefinedFunction,
		pgerrcode.FeatureNotSupported, pgerrcode.ObjectNotInPrerequisiteState)(err)
}

// ReadWriteRefused matches the error with which a standby of Postgres answers the access mode READ WRITE.
func ReadWriteRefused(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == pgerrcode.FeatureNotSupported && e.Routine == "call_bool_check_hook"
}

// PluginRefused matches the error for an output plugin that the setting output_plugin_libraries lacks. Its SQLSTATE is that of a missing right.
func PluginRefused(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == pgerrcode.InsufficientPrivilege && e.Routine == "StartupDecodingContext"
}

// NameMissingInFunction matches the error for a function, operator, table or type that the body of a function names, and that is not in the search path.
func NameMissingInFunction(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || e.InternalQuery == "" {
		return false
	}
	innermost, _, _ := strings.Cut(e.Where, "\n")
	isInDOBlock := strings.Contains(innermost, "inline_code_block") // walferry's own SQL has those
	return !isInDOBlock && SQLState(pgerrcode.UndefinedFunction, pgerrcode.UndefinedTable, pgerrcode.UndefinedObject)(e)
}
