package pg

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

const catalog = "pg_catalog"

// FixedPath is the search path of walferry's sessions: see the package searchpath.
// It names pg_temp, because Postgres would otherwise search it first.
const FixedPath = "pg_catalog, pg_temp"

// pathState is kept in the custom data of a connection, under pathKey.
type pathState struct {
	rolePath *string // see formatPath; nil unless this package has connected
	isFixed  bool
}

const pathKey = "walferry/searchpath"

func pathOf(conn *pgx.Conn) pathState {
	s, _ := conn.PgConn().CustomData()[pathKey].(pathState)
	return s
}

// HasFixedPath reports whether the whole session of conn has the FixedPath, and not only its transactions.
func HasFixedPath(conn *pgx.Conn) bool { return pathOf(conn).isFixed }

// RolePath returns the search path that conn had at first, as a list of SQL identifiers. It is nil unless this package has connected.
func RolePath(conn *pgx.Conn) *string { return pathOf(conn).rolePath }

// readRolePath returns the path of the application's code. That searches
// pg_catalog first, and has the same current schema as the given one.
func readRolePath(ctx context.Context, conn *pgx.Conn, path string) (string, error) {
	names := parsePath(path)
	catalogAt := slices.Index(names, catalog)
	catalogIsCurrent := catalogAt == 0
	if catalogAt > 0 { // the earlier schemas may not exist
		ask := "select pg_catalog.set_config('search_path', " + Literal(path) + ", true); select pg_catalog.current_schema()"
		results, err := conn.PgConn().Exec(ctx, "/* walferry:schema */ "+ask).ReadAll()
		if err != nil {
			return "", err
		}
		catalogIsCurrent = string(results[1].Rows[0][0]) == catalog
	}
	return formatPath(names, catalogIsCurrent), nil
}

var (
	// schemaName matches an element of search_path. Unlike in SQL, one without quotes may have any character.
	schemaName = regexp.MustCompile(`"(?:[^"]|"")*"|[^,\s]+`)
	upperASCII = regexp.MustCompile(`[A-Z]+`)
)

// parsePath returns the schemas in a value of search_path.
func parsePath(path string) (names []string) {
	for _, name := range schemaName.FindAllString(path, -1) {
		if isQuoted := strings.HasPrefix(name, `"`); isQuoted {
			name = strings.ReplaceAll(strings.TrimSuffix(name[1:], `"`), `""`, `"`)
		} else {
			name = upperASCII.ReplaceAllStringFunc(name, strings.ToLower)
		}
		if name != "" {
			names = append(names, name)
		}
	}
	return names
}

// formatPath returns a list of SQL identifiers, which may be empty.
//
// Postgres searches pg_catalog first if the list does not name it.
// A list that begins with it would also make it the current schema,
// in which tables are created.
func formatPath(names []string, catalogIsCurrent bool) string {
	var list []string
	if catalogIsCurrent {
		list = append(list, catalog)
	}
	for _, name := range names {
		if name != catalog {
			list = append(list, QuoteIdentifier(name))
		}
	}
	return strings.Join(list, ", ")
}
