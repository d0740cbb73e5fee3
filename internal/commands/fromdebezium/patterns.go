package fromdebezium

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// patterns converts a list of regular expressions to names and patterns for decode.Match. A single dot stands for itself.
func (im *importer) patterns(key, list string) (all []string, err error) {
	spelled, tooLarge := 0, fmt.Errorf("%s is too large: the limit is %d KiB, also for the names that it stands for", key, maxList>>10)
	if len(list) > maxList {
		return nil, tooLarge
	}
	list, reveal := im.hideVariables(key, list)
	for entry := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		re, err := syntax.Parse(strings.TrimSpace(entry), syntax.Perl)
		whole := key == tableList && reveal.Replace(entry) != entry && !strings.Contains(entry, ".") // the variable may hold a list
		if err != nil || whole || strings.Contains(entry, "${") {
			return nil, fmt.Errorf("%s has a placeholder, or a regular expression that walferry cannot read: write the names instead", key)
		}
		wider := false
		names := spell(re, &wider)
		for i, name := range names {
			names[i] = reveal.Replace(name)
		}
		if wider {
			im.differsf("%s: %s may match more than its regular expression does", key, strings.Join(names, ", "))
		}
		if narrower(re, key != tableList) {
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

var variable = regexp.MustCompile(`\$*\$\{\w+\}`)

// hideVariables expands the placeholders of a list, and replaces each by a character that stands for itself in a regular expression.
func (im *importer) hideVariables(key, list string) (hidden string, reveal *strings.Replacer) {
	const first, most = '\U000F0000', 100 // characters for private use
	var pairs []string
	hidden = variable.ReplaceAllStringFunc(im.expand(key, list, "x"), func(match string) string {
		if strings.HasPrefix(match, "$$") || len(pairs) == 2*most {
			return match
		}
		im.examples[strings.Trim(match, "${}")] = fmt.Sprint("x", len(pairs)) // names must differ
		pairs = append(pairs, string(first+rune(len(pairs))), match)
		return pairs[len(pairs)-2]
	})
	if len(pairs) > 0 {
		im.notef("%s has placeholders: each variable must hold a part of one name, not a list or a regular expression", key)
	}
	return hidden, strings.NewReplacer(pairs...)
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
		names = nil
		if len(heads)*len(tails) > maxSpellings {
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
