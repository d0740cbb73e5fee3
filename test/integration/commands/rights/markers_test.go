package rights

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// A marker is a function or an operator of the application that has the name of one in pg_catalog. It only raises an error.
const markerBody = `LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RAISE 'a marker ran as %', current_user; END $$;`

// passedAs has the types that a caller may pass for a parameter's type, without an exact match.
var passedAs = map[string]string{
	"regclass": "oid text int4", "oid": "int4 regclass text", "name": "text", "text": "name varchar", "int8": "int4",
	"pg_snapshot": "text", "pg_lsn": "text", "anyarray": "_text _oid _name _int2 _xid8",
	"any": "uuid text varchar json oid int8", "anynonarray": "uuid text oid int8", "anyelement": "text timestamptz",
}

// markersSQL returns the statements that create the markers in a schema.
func markersSQL(s *site.Site, schema string) string {
	results := map[string]string{} // by signature
	var name, result string
	var parameters []string
	rows, _ := s.Connect().Query(s.T.Context(), `SELECT proname, CASE typtype WHEN 'p' THEN 'text' ELSE typname END,
			array(SELECT typname FROM unnest(proargtypes) WITH ORDINALITY p(oid, n) JOIN pg_type USING (oid) ORDER BY n)
		FROM pg_proc JOIN pg_type t ON t.oid = prorettype
		WHERE proname = ANY($1) AND pronargs <= 3 AND pronamespace = 'pg_catalog'::regnamespace`, calledNames(s))
	_, err := pgx.ForEachRow(rows, []any{&name, &result, &parameters}, func() error {
		for _, types := range signatures(parameters) {
			results[fmt.Sprintf("%q(%s)", name, strings.Join(types, ", "))] = result
		}
		return nil
	})
	s.Check(err)
	var sql strings.Builder
	for _, signature := range slices.Sorted(maps.Keys(results)) {
		fmt.Fprintf(&sql, "CREATE FUNCTION %s.%s RETURNS %q %s", schema, signature, results[signature], markerBody)
	}
	return sql.String() + operatorsSQL(schema)
}

// calledNames returns each word of walferry's source that precedes a parenthesis.
func calledNames(s *site.Site) []string {
	names := map[string]bool{}
	call := regexp.MustCompile(`[a-z][a-z0-9_]+\(`)
	for _, root := range []string{repo.Path("internal"), repo.Path("replication")} {
		s.Check(filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" || strings.Contains(path, "test") {
				return err
			}
			text, err := os.ReadFile(path)
			for _, name := range call.FindAllString(string(text), -1) {
				names[strings.TrimSuffix(name, "(")] = true
			}
			return err
		}))
	}
	return slices.Collect(maps.Keys(names))
}

func signatures(parameters []string) (all [][]string) {
	if len(parameters) == 0 {
		return [][]string{nil}
	}
	types := strings.Fields(passedAs[parameters[0]])
	if isPseudoType := strings.HasPrefix(parameters[0], "any") || parameters[0] == "record" || parameters[0] == "internal"; !isPseudoType {
		types = append(types, parameters[0])
	}
	for _, first := range types {
		for _, rest := range signatures(parameters[1:]) {
			all = append(all, append([]string{`"` + first + `"`}, rest...))
		}
	}
	return all
}

func operatorsSQL(schema string) string {
	var sql strings.Builder
	create := func(function, left, right, result, operators string) {
		fmt.Fprintf(&sql, "CREATE FUNCTION %s.%s(%s, %s) RETURNS %s %s", schema, function, left, right, result, markerBody)
		for operator := range strings.FieldsSeq(operators) {
			fmt.Fprintf(&sql, "CREATE OPERATOR %s.%s (LEFTARG = %s, RIGHTARG = %s, FUNCTION = %[1]s.%[5]s);", schema, operator, left, right, function)
		}
	}
	for _, family := range []string{"int2 int4 int8 numeric oid regclass", "text name varchar", "xid", "xid8", "tid", "uuid", "timestamptz", "_int2", "jsonb"} {
		for left := range strings.FieldsSeq(family) {
			for right := range strings.FieldsSeq(family) {
				create("compare", left, right, "bool", "= <> < <= > >= ~~ @>")
				create("compute", left, right, left, "+ - * / % & << >> ||")
			}
		}
	}
	return sql.String()
}
