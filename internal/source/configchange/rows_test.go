package configchange

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/reference"
)

// keysOf returns the keys below a type of the configuration. An entry's own sections have the keys of the file's.
func keysOf(path string, t reflect.Type) (keys []string) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t == reflect.TypeFor[config.Columns]() {
		for _, role := range decode.Roles {
			keys = append(keys, path+"."+role.Name)
		}
		return keys
	}
	if t.Kind() == reflect.Struct {
		for f := range t.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("yaml"), ",")
			switch {
			case name == "databases":
				keys = append(append(keys, name), keysOf("", f.Type)...)
			case name != "":
				keys = append(keys, keysOf(strings.TrimPrefix(path+"."+name, "."), f.Type)...)
			case f.Anonymous:
				keys = append(keys, keysOf(path, f.Type)...)
			}
		}
	}
	if keys == nil {
		return []string{path}
	}
	return keys
}

func TestEachKeyHasOneRow(t *testing.T) {
	keys := keysOf("", reflect.TypeFor[config.Config]())
	rows := Rows()
	for _, key := range keys {
		if RowOf(rows, key) == nil {
			t.Errorf("%s has no row: say in rows.go what an edit of it does to a backlog", key)
		}
	}
	seen := map[string]bool{}
	for _, row := range rows {
		for _, key := range row.Keys {
			if seen[key] || !slices.Contains(keys, key) {
				t.Errorf("%s has two rows, or is no key", key)
			}
			seen[key] = true
		}
		if worst := max(row.Add.Effect, row.Change.Effect, row.Remove.Effect); worst == Refused && !row.ByFacts {
			t.Errorf("%s would be refused for a changed hash alone", row.Keys)
		}
	}
	t.Logf("%d keys, of which %d are harmless", len(seen), len(harmlessKeys()))
}

func TestReference(t *testing.T) {
	var page strings.Builder
	page.WriteString("# Edits of the configuration\n\nThis page says what an edit does while events are waiting. An edit that is not listed is harmless. " +
		"The keys of `outbox` also stand for those of `messages`.\n`walferry doctor --config NEW` compares an edited file with the deployment, " +
		"and changes nothing. It says which settings it could not compare. It never compares secrets, such as the query of a URL or the values of " +
		"a webhook's headers.\n\n| Keys | Edit | Result | What happens |\n|---|---|---|---|\n")
	for _, row := range Rows() {
		keys := "`" + strings.Join(row.Keys, "`, `") + "`"
		outcomes := []Outcome{row.Add, row.Change, row.Remove}
		for first, outcome := range outcomes {
			if outcome.Effect == Harmless || slices.Index(outcomes, outcome) != first {
				continue
			}
			var edits []string
			for i, name := range []string{"add", "change", "remove"} {
				if outcomes[i] == outcome {
					edits = append(edits, name)
				}
			}
			if len(edits) == len(outcomes) {
				edits = []string{"any"}
			}
			result := "needs a step"
			if outcome.Effect == Refused {
				result = "refused"
			}
			fmt.Fprintf(&page, "| %s | %s | %s | %s |\n", keys, strings.Join(edits, ", "), result, sentence(outcome.Text))
			keys = ""
		}
	}
	reference.Check(t, "edits.md", "Edit internal/source/configchange/rows.go instead.", page.String())
}

func sentence(text string) string {
	if first, _, _ := strings.Cut(text, " "); first != "walferry" && !strings.Contains(first, "_") {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return regexp.MustCompile(`docs/([a-z/-]+\.md)`).ReplaceAllString(reference.Escape(text), "[the guide](../$1)") + "."
}
