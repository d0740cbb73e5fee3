package config_test

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/reference"
)

// exampleKey is a key of walferry.example.yaml. Other tests compare its keys and values with the fields and defaults of Config.
type exampleKey struct {
	name, value, comment string
	indent               int
	keys                 []*exampleKey
}

func TestReference(t *testing.T) {
	text, err := os.ReadFile("../../walferry.example.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var page strings.Builder
	page.WriteString("# Configuration keys\n\nThis page lists every key of `walferry.yaml`. An unknown key is an error. " +
		"[walferry.example.yaml](../../walferry.example.yaml) shows them as a file,\nand [Configuration syntax](values.md) describes the values.\n")
	readExample(string(text)).describe(t, &page, "")
	reference.Check(t, "configuration.md", "Edit the comments in walferry.example.yaml instead.", page.String())
}

// readExample returns the tree of keys, each with the comment above it.
func readExample(text string) *exampleKey {
	// A second entry of databases has no keys of its own.
	text = regexp.MustCompile(`(?s)  # A second destination .*?\n\n`).ReplaceAllString(text, "")
	// An endpoint has required keys, so the example shows it in comments.
	text = regexp.MustCompile(`(?m)^  # [- ] `).ReplaceAllString(text, "      ")
	// So it does with a key that has no fixed default.
	text = regexp.MustCompile(`# max_bytes: \w+\n`).ReplaceAllString(text, "max_bytes:\n")
	open, comment := []*exampleKey{{indent: -1}}, ""
	for line := range strings.Lines(text) {
		content := strings.TrimLeft(line, " -")
		if words, isComment := strings.CutPrefix(content, "#"); isComment {
			comment += words
			continue
		}
		if name, value, isKey := strings.Cut(content, ":"); isKey {
			key := &exampleKey{name: name, value: strings.TrimSpace(value), comment: comment, indent: len(line) - len(content)}
			for open[len(open)-1].indent >= key.indent {
				open = open[:len(open)-1]
			}
			parent := open[len(open)-1]
			parent.keys, open = append(parent.keys, key), append(open, key)
		}
		comment = ""
	}
	return open[0]
}

// describe writes a table of the plain keys below k, and then a section for each of the others.
func (k *exampleKey) describe(t *testing.T, page *strings.Builder, prefix string) {
	page.WriteString("\n| Key | Default | Description |\n|---|---|---|\n")
	for _, key := range k.keys {
		if key.keys != nil && key.value != "" && key.value != "[]" {
			t.Errorf("walferry.example.yaml: %s%s has a value, but comments below it were read as its keys", prefix, key.name)
		}
		if key.comment == "" {
			t.Errorf("walferry.example.yaml: add a comment to %s%s", prefix, key.name)
		}
		switch {
		case key.keys != nil:
		case strings.Contains(key.comment, "Required"), key.value == "":
			fmt.Fprintf(page, "| `%s` | | %s |\n", key.name, key.description())
		default:
			fmt.Fprintf(page, "| `%s` | `%s` | %s |\n", key.name, key.value, key.description())
		}
	}
	for _, key := range k.keys {
		if key.keys != nil {
			fmt.Fprintf(page, "\n## %s%s\n\n%s\n", prefix, key.name, key.description())
			key.describe(t, page, prefix+key.name+".")
		}
	}
}

func (k *exampleKey) description() string {
	text := reference.Escape(strings.Join(strings.Fields(k.comment), " "))
	return regexp.MustCompile(`docs/([a-z/-]+\.md)`).ReplaceAllString(text, "[the guide](../$1)")
}
