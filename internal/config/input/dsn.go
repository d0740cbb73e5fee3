package input

import (
	"errors"
	"regexp"
	"strings"
)

// DSNForm is the form of a connection string that messages ask for.
const DSNForm = "postgres://user@host:port/database?sslmode=verify-full"

var (
	// assignment matches the name of a variable in an env file. No parameter of libpq or Postgres has such a name.
	assignment = regexp.MustCompile(`^(?:export\s+)?\w*(?:(?i:url|uri|dsn)|_DB|(?i:connection_?string)\w*)\s*=`)
	psql       = regexp.MustCompile(`^psql\s+`)
	scheme     = regexp.MustCompile(`^[a-zA-Z][\w+.:-]*://`)
	// postgresScheme matches libpq's schemes, SQLAlchemy's with a driver, and those of Django's PostGIS, Doctrine and golang-migrate.
	postgresScheme = regexp.MustCompile(`(?i)^(?:postgres(?:ql)?(?:\+\w+)?|postgis|pgsql|pgx5?)://`)
	jdbcScheme     = regexp.MustCompile(`(?i)^jdbc:postgresql://`)
	// sslMode matches the parameter ssl of asyncpg and node-postgres. pgx knows only ssl=true.
	sslMode = regexp.MustCompile(`([?&])ssl=(false|disable|allow|prefer|require|verify-ca|verify-full)(&|$)`)
	// cutPassword matches a URL in which a password has a / or an @ of its own, so that its end would become the host or the database.
	cutPassword = regexp.MustCompile(`^(?:[^/@]*@[^/?]*@|[^/]*:[^/]*/[^?]*@[^?]*[/:])`)
)

// DSN returns a connection string in one of libpq's two forms, a URL or key=value pairs. It removes what env files and editors put around one,
// and translates those of SQLAlchemy, JDBC, Npgsql and PDO. ignored names the parameters of these drivers that mean nothing to walferry.
//
// An error continues a sentence that begins with the name of the option. Neither it nor ignored has any text of the input: only a correct
// connection string tells where its password ends.
func DSN(text string) (dsn string, ignored []string, err error) {
	bare := unquote(text)
	bare = unquote(psql.ReplaceAllString(assignment.ReplaceAllString(bare, ""), ""))
	switch {
	case bare == "" && strings.TrimSpace(text) != "":
		return "", nil, errors.New("is blank: write " + DSNForm)
	case postgresScheme.MatchString(bare):
		rest := postgresScheme.ReplaceAllString(bare, "")
		if cutPassword.MatchString(rest) {
			return "", nil, errors.New("has an @ after the end of user and password: in a URL, write @ as %40 and / as %2F, or use password or password_file")
		}
		return "postgres://" + withSSLMode(rest), nil, nil
	case jdbcScheme.MatchString(bare):
		return fromJDBC(jdbcScheme.ReplaceAllString(bare, ""))
	case scheme.MatchString(bare), strings.HasPrefix(bare, "jdbc:"):
		return "", nil, errors.New("is a URL of another database or driver: write " + DSNForm)
	}
	if pairs, ok := semicolonPairs(strings.TrimPrefix(bare, "pgsql:")); ok {
		return fromNpgsql(pairs)
	}
	if bare == strings.TrimSpace(text) {
		return text, nil, nil // its last value may end in an escaped space
	}
	return bare, nil, nil
}

// withSSLMode renames the parameter ssl of a URL that has no sslmode.
func withSSLMode(url string) string {
	if strings.Contains(url, "sslmode=") {
		return url
	}
	return strings.Replace(sslMode.ReplaceAllString(url, "${1}sslmode=$2$3"), "sslmode=false", "sslmode=disable", 1)
}
