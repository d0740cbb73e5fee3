package pg

import (
	"strings"

	"github.com/jackc/pgx/v5"
)

// QuoteIdentifier quotes name as an SQL identifier.
func QuoteIdentifier(name string) string { return pgx.Identifier{name}.Sanitize() }

// QuoteLiteral quotes a string as an SQL literal. It assumes that
// standard_conforming_strings is on.
func QuoteLiteral(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// Literal quotes a string for SQL, whatever standard_conforming_strings is.
func Literal(text string) string {
	return "E'" + strings.NewReplacer(`\`, `\\`, "'", "''").Replace(text) + "'"
}
