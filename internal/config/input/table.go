package input

import (
	"regexp"
	"strings"
)

var quotedName = regexp.MustCompile(`^"((?:[^"]|"")+)"$`)

// Table returns the names of a schema and a table as the catalog has them. Each may be in the double quotes of SQL, and keeps its case
// without them too. The default schema is public. ok is false if a name has a dot, because walferry joins the two with one.
func Table(text string) (schema, name string, ok bool) {
	schema, name, qualified := strings.Cut(text, ".")
	if !qualified {
		schema, name = "public", text
	}
	dotInQuotes := strings.HasPrefix(schema, `"`) && strings.Count(schema, `"`)%2 == 1
	return identifier(schema), identifier(name), !dotInQuotes && !strings.Contains(name, ".")
}

func identifier(text string) string {
	if m := quotedName.FindStringSubmatch(text); m != nil {
		return strings.ReplaceAll(m[1], `""`, `"`)
	}
	return text
}
