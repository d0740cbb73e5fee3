package importer

import (
	"cmp"
	"fmt"
	"regexp/syntax"
	"slices"
	"strings"
)

// tables returns the names and patterns of the outbox tables.
func (im *importer) tables() ([]string, error) {
	const key = "table.include.list"
	list, schemas := im.take(key, "table.whitelist"), im.take("schema.include.list", "schema.whitelist")
	if list == "" {
		im.differsf("%s is not set, and the tables named outbox are assumed: list your outbox tables", key)
		list = "(" + strings.NewReplacer(",", "|", " ", "").Replace(cmp.Or(schemas, "public")) + ").outbox"
	}
	tables, err := im.patterns(key, list)
	for i, table := range tables {
		switch {
		case strings.Contains(table, "."):
		case strings.HasPrefix(table, "*"): // from .*outbox
			tables[i] = "*." + table
		default: // from public.*
			tables[i] = strings.Replace(table, "*", ".*", 1)
		}
		if tables[i] != table {
			im.differsf("%s does not show where the schema ends, and %s is assumed: check that it matches all your outbox tables", key, tables[i])
		}
		if schema, _, _ := strings.Cut(tables[i], "."); schemas != "" && strings.Contains(schema, "*") {
			im.differsf("schema.include.list does not restrict the pattern %s: list the schemas' tables", tables[i])
		}
		if table != strings.ToLower(table) && strings.Contains(table, "*") { // unlike a wrong name, a wrong pattern is no error at the start
			im.differsf("%s: Debezium ignores case, but the pattern %s does not: spell it as the catalog does", key, table)
		} else if table != strings.ToLower(table) {
			im.notef("%s: Debezium ignores case, but walferry needs %s exactly as the catalog spells it", key, table)
		}
	}
	return tables, err
}

// patterns converts a list of regular expressions to names and patterns for decode.Match. A single dot stands for itself.
func (im *importer) patterns(key, list string) (all []string, err error) {
	spelled, tooLarge := 0, fmt.Errorf("%s is too large: the limit is %d KiB, also for the names that it stands for", key, maxList>>10)
	if len(list) > maxList {
		return nil, tooLarge
	}
	for entry := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		re, err := syntax.Parse(strings.TrimSpace(entry), syntax.Perl)
		if err != nil || strings.Contains(entry, "${") {
			return nil, fmt.Errorf("%s has a placeholder, or a regular expression that walferry cannot read: write the names instead", key)
		}
		wider := false
		names := spell(re, &wider)
		if wider {
			im.differsf("%s: %s may match more than its regular expression does", key, strings.Join(names, ", "))
		}
		if narrower(re, key != "table.include.list") {
			im.differsf("%s: %s may match less than its regular expression does: case matters, and a dot is only a dot", key, strings.Join(names, ", "))
		}
		for _, name := range names {
			spelled += len(name) + len(",")
		}
		if spelled > maxList {
			return nil, tooLarge
		}
		all = append(all, names...)
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}

// narrower reports whether re has a part that ignores case or, if dots is set, a single dot. A table's name with a dot too many is invalid anyway.
func narrower(re *syntax.Regexp, dots bool) bool {
	return re.Flags&syntax.FoldCase != 0 || dots && re.Op == syntax.OpAnyCharNotNL ||
		re.Op != syntax.OpStar && slices.ContainsFunc(re.Sub, func(sub *syntax.Regexp) bool { return narrower(sub, dots) })
}

// maxList limits the bytes of a list of regular expressions, and of the names that it becomes.
const maxList = 64 << 10

// maxSpellings limits the names that one regular expression becomes.
const maxSpellings = 100

// spell lists what re matches, with * for each part that has too many matches. It sets wider if such a part is not .* itself.
func spell(re *syntax.Regexp, wider *bool) (names []string) {
	switch re.Op {
	case syntax.OpEmptyMatch, syntax.OpBeginText, syntax.OpEndText:
		return []string{""}
	case syntax.OpLiteral:
		return []string{string(re.Rune)}
	case syntax.OpAnyCharNotNL:
		return []string{"."}
	case syntax.OpQuest:
		return append(spell(re.Sub[0], wider), "")
	case syntax.OpCapture, syntax.OpAlternate:
		for _, sub := range re.Sub {
			names = append(names, spell(sub, wider)...)
		}
	case syntax.OpCharClass:
		for pair := range slices.Chunk(re.Rune, 2) {
			for r := pair[0]; r <= pair[1] && len(names) <= maxSpellings; r++ {
				names = append(names, string(r))
			}
		}
	case syntax.OpConcat:
		names = concatenations(re.Sub, wider)
	}
	if len(names) == 0 || len(names) > maxSpellings {
		*wider = *wider || re.Op != syntax.OpStar || re.Sub[0].Op != syntax.OpAnyCharNotNL
		return []string{"*"}
	}
	return names
}

func concatenations(parts []*syntax.Regexp, wider *bool) []string {
	names := []string{""}
	for _, part := range parts {
		heads, tails := names, spell(part, wider)
		if names = nil; len(heads)*len(tails) > maxSpellings {
			tails, *wider = []string{"*"}, true
		}
		for _, head := range heads {
			for _, tail := range tails {
				names = append(names, head+tail)
			}
		}
	}
	return names
}
