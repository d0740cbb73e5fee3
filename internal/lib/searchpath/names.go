package searchpath

import (
	"regexp"
	"strings"

	"github.com/walferry/walferry/replication"
)

const catalog = "pg_catalog"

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
			list = append(list, replication.QuoteIdentifier(name))
		}
	}
	return strings.Join(list, ", ")
}
