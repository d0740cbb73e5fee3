package bridge

import (
	"errors"
	"io"
	"net"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/wiring"
)

// contactHint returns the advice that names the setting, if err is a failure to connect or to log in. Otherwise it returns general, the hint
// of the rule that has given err its class.
func contactHint(err error, general string) string {
	if own, ok := errors.AsType[*hint.Error](err); ok && wiring.IsAboutServer(own.Err) { // the caller knows better
		return general
	}
	if e, ok := errors.AsType[*hint.ContactError](err); ok {
		return e.Hint
	}
	if !match.Of[*pgconn.ConnectError](err) {
		return general
	}
	unanswered := match.Of[net.Error](err) || match.Is(io.EOF, io.ErrUnexpectedEOF)(err)
	switch {
	case match.Of[*pgconn.PgError](err):
		return pg.AdviseLogin(err, general)
	case badCertificate(err):
		return general + "; sslrootcert in " + wiring.DSNKey(err) + " names a private CA"
	case match.TLSAlert(err):
		return general + "; set sslcert and sslkey in " + wiring.DSNKey(err)
	case unanswered && general == "":
		return "check that Postgres runs, and the host and port in " + wiring.DSNKey(err)
	}
	return general
}
