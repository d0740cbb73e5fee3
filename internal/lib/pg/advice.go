package pg

import (
	"errors"
	"slices"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"
)

// AdviseLogin returns the advice for a refused login. It begins with what the DSN lacks, if that may be the cause, and ends with general.
func AdviseLogin(err error, general string) string {
	attempt, connecting := errors.AsType[*pgconn.ConnectError](err)
	refusal, refused := errors.AsType[*pgconn.PgError](err)
	if !connecting || !refused || attempt.Config == nil {
		return general
	}
	rejectedByHBA := refusal.Code == pgerrcode.InvalidAuthorizationSpecification && refusal.Routine == "ClientAuthentication"
	switch {
	case rejectedByHBA && omitsTLS(attempt.Config):
		return "if the server requires TLS, set sslmode=require or verify-full in the DSN. Otherwise " + general
	case refusal.Code == pgerrcode.InvalidPassword && attempt.Config.Password == "":
		return "the server asks for a password: put it into the DSN, or into the key password. Also " + general
	}
	return general
}

// omitsTLS reports whether cfg connects over TCP, and never tries TLS.
func omitsTLS(cfg *pgconn.Config) bool {
	network, _ := pgconn.NetworkAddress(cfg.Host, cfg.Port)
	triesLater := slices.ContainsFunc(cfg.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.TLSConfig != nil })
	return network == "tcp" && cfg.TLSConfig == nil && !triesLater
}
