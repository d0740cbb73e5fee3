package doctor

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/quote"
)

// foldFrom is how many equal findings are printed as one. Two are easier to read in their places.
const foldFrom = 3

// Fold returns the results of Run for a person: a finding that many tables or databases share appears once, with their number.
func Fold(checks []Check) []Check {
	databases := distinct(checks, func(c Check) string { return c.database })
	checks = fold(checks, keyAcrossTables, func(merged *Check, equal []Check) {
		others := distinct(equal[1:], func(c Check) string { return c.table })
		merged.Found += fmt.Sprintf("; the same for %d more tables: %s", len(others), listFor(*merged, others))
	})
	checks = fold(checks, keyAcrossDatabases, func(merged *Check, equal []Check) {
		names := distinct(equal, func(c Check) string { return c.database })
		merged.On = fmt.Sprintf("each of %d databases", len(names))
		if len(names) < len(databases) {
			merged.On += ": " + strings.Join(names, ", ")
		}
	})
	headings := distinct(checks, func(c Check) string { return c.On })
	slices.SortStableFunc(checks, func(a, b Check) int { return slices.Index(headings, a.On) - slices.Index(headings, b.On) })
	return checks
}

// fold replaces the checks that have the same key and enough subjects by one, which label completes. A check without a subject stays.
func fold(checks []Check, keyOf func(Check) (key, subject string), label func(merged *Check, equal []Check)) (folded []Check) {
	keys := make([]string, len(checks))
	groups := map[string][]Check{}
	repeats := map[[2]string]int{}
	for i, c := range checks {
		if key, subject := keyOf(c); subject != "" {
			pair := [2]string{key, subject}
			repeats[pair]++ // a group has each subject once
			keys[i] = fmt.Sprint(key, repeats[pair])
			groups[keys[i]] = append(groups[keys[i]], c)
		}
	}
	done := map[string]bool{}
	for i, c := range checks {
		if done[keys[i]] {
			continue
		}
		if equal := groups[keys[i]]; len(equal) >= foldFrom {
			c.Cure = mergeCures(equal)
			label(&c, equal)
			done[keys[i]] = true
		}
		folded = append(folded, c)
	}
	return folded
}

func keyAcrossTables(c Check) (key, table string) {
	text := qualifiedName.ReplaceAllStringFunc(c.Found+"\n"+c.Why, func(name string) string {
		if unquoted.Replace(name) == c.table {
			return ""
		}
		return name
	})
	return fmt.Sprintf("%q %s %q %d %q", c.On, c.Status, c.Name, len(c.Cure), text), c.table
}

// keyAcrossDatabases includes the steps, because a statement does not say in which database it must run.
func keyAcrossDatabases(c Check) (key, database string) {
	key = fmt.Sprintf("%s %q %q %q %q", c.Status, c.Name, c.Found, c.Why, c.Cure)
	return strings.ReplaceAll(key, " --database "+quote.Word(c.database), ""), c.database
}

// mergeCures returns the steps for checks that have equally many. A problem keeps them all, and a note only those of the first check.
func mergeCures(equal []Check) (all []Step) {
	first := equal[0]
	for i := range first.Cure {
		all = append(all, distinct(equal, func(c Check) Step { return c.Cure[i] })...)
	}
	if first.IsProblem() || len(all) == len(first.Cure) {
		return all
	}
	return slices.Compact(slices.Concat(first.Cure, []Step{{Nowhere, "these steps are for the first one; --json has those for each"}}))
}

func listFor(c Check, names []string) string {
	if c.IsProblem() {
		return strings.Join(names, ", ")
	}
	return finding.Some(names)
}

// distinct returns each value of the checks once, in their order, and without the zero value.
func distinct[V comparable](checks []Check, valueOf func(Check) V) (values []V) {
	var zero V
	seen := map[V]bool{zero: true}
	for _, c := range checks {
		if v := valueOf(c); !seen[v] {
			seen[v] = true
			values = append(values, v)
		}
	}
	return values
}

const identifier = `(?:"(?:[^"]|"")+"|[^\s".,;:()']+)`

var (
	qualifiedName = regexp.MustCompile(identifier + `\.` + identifier)
	unquoted      = strings.NewReplacer(`""`, `"`, `"`, "")
)

// withSubjects notes the database and the table that each check is about. The patterns of db must be resolved. Many findings are errors of
// other packages, so only their text tells the table. One whose name is not recognized is printed on its own.
func withSubjects(checks []Check, db config.Database) []Check {
	isOutbox := map[string]bool{}
	for _, t := range db.Outbox {
		isOutbox[t.Table] = true
	}
	for i := range checks {
		c := &checks[i]
		c.database = db.Name
		for _, name := range qualifiedName.FindAllString(c.Found, -1) {
			if table := unquoted.Replace(name); isOutbox[table] {
				c.table = table
				break
			}
		}
	}
	return checks
}
