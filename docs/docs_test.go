// Package docs tests the documentation.
package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// pages returns the text of each Markdown page for users, by its path.
func pages(t *testing.T) map[string]string {
	t.Helper()
	found := make(map[string]string)
	for _, pattern := range []string{"../*.md", "../*/*.md", "*.md", "*/*.md", "../examples/*/*.md", "../deploy/helm/*/*.md"} {
		paths, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			found[path] = string(text)
		}
	}
	return found
}

// anchor is what a heading is called in a link.
func anchor(heading string) string {
	plain := regexp.MustCompile("[^a-z0-9 _-]").ReplaceAllString(strings.ToLower(heading), "")
	return strings.ReplaceAll(plain, " ", "-")
}

func TestLinks(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^)#\s]*)(#[^)\s]*)?\)`)
	headings := regexp.MustCompile(`(?m)^#+ (.*)$`)
	for path, text := range pages(t) {
		for _, match := range link.FindAllStringSubmatch(text, -1) {
			target, section := match[1], strings.TrimPrefix(match[2], "#")
			if strings.Contains(target, "://") {
				continue
			}
			to := path
			if target != "" {
				to = filepath.Join(filepath.Dir(path), target)
			}
			if _, err := os.Stat(to); err != nil {
				t.Errorf("%s: %s does not exist", path, target)
				continue
			}
			if section == "" || strings.HasSuffix(to, ".go") { // see TestLinksToCode
				continue
			}
			page, err := os.ReadFile(to)
			if err != nil {
				t.Fatal(err)
			}
			found := false
			for _, heading := range headings.FindAllStringSubmatch(string(page), -1) {
				found = found || anchor(heading[1]) == section
			}
			if !found {
				t.Errorf("%s: %s has no section %q", path, to, section)
			}
		}
	}
}

// TestLinksToCode checks that a link to a line of Go points at the function that the link's text names.
func TestLinksToCode(t *testing.T) {
	link := regexp.MustCompile(`\[([^]]*)\]\(([^):]*\.go)#([^)]*)\)`)
	links := 0
	for path, text := range pages(t) {
		for _, match := range link.FindAllStringSubmatch(text, -1) {
			links++
			name := strings.Trim(match[1][strings.LastIndex(match[1], ".")+1:], "`")
			files := token.NewFileSet()
			file, err := parser.ParseFile(files, filepath.Join(filepath.Dir(path), match[2]), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			want := "the name of a function in that file"
			for _, declaration := range file.Decls {
				if function, ok := declaration.(*ast.FuncDecl); ok && function.Name.Name == name {
					want = "L" + strconv.Itoa(files.Position(function.Pos()).Line)
				}
			}
			if match[3] != want {
				t.Errorf("%s: got %s, want %s", path, match[0], want)
			}
		}
	}
	if links == 0 {
		t.Error("found no links to code: does the test still look in the right places?")
	}
}

// odd are phrases that are not plain English. "Behind" is only for lag: an LSN is before, at or after another.
var odd = regexp.MustCompile(`(?i)\b(at or behind|whoever|but for|anew|needs somebody|go(es)? on|for ever|made up)\b`)

// TestPlainEnglish keeps odd phrases out of what users read: pages, options, alerts, and the texts in the code, such as help, logs and errors.
func TestPlainEnglish(t *testing.T) {
	texts := pages(t)
	for _, path := range []string{"../walferry.example.yaml", "../docker-compose.yml", "../deploy/prometheus/alerts.yml", "../deploy/kubernetes/walferry.yaml"} {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		texts[path] = string(text)
	}
	for path, text := range texts {
		if strings.HasPrefix(path, "adr/") {
			continue
		}
		n := 0
		for line := range strings.Lines(text) {
			n++
			if phrase := odd.FindString(line); phrase != "" {
				t.Errorf("%s:%d: write %q in plain words", path, n, phrase)
			}
		}
	}
	inCode := 0
	for _, dir := range []string{"cmd", "consume", "decode", "examples", "inbox", "internal", "outbox", "replication", "saga", "sink"} {
		inCode += plainStrings(t, filepath.Join("..", dir))
	}
	if inCode < 1000 {
		t.Errorf("found %d strings in the code: does the test still look in the right places?", inCode)
	}
}

// plainStrings checks the string literals of the Go files under dir, except tests, and returns how many there are.
func plainStrings(t *testing.T, dir string) (n int) {
	files := token.NewFileSet()
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(node ast.Node) bool {
			if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
				n++
				if phrase := odd.FindString(literal.Value); phrase != "" {
					t.Errorf("%s: write %q in plain words", files.Position(literal.Pos()), phrase)
				}
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// Users replace a secret, or the key of its file, with ${NAME}. Inside brackets, YAML would need quotes for that.
func TestExamplesHaveNoSecretInBrackets(t *testing.T) {
	example := regexp.MustCompile("(?s)```yaml\n.*?```")
	inBrackets := regexp.MustCompile(`(?m): [{[](.*\b)?(password|secret|client_secret|token|dsn|url|Authorization)(_file)?: [^"'].*`)
	for path, text := range pages(t) {
		for _, yaml := range example.FindAllString(text, -1) {
			if found := inBrackets.FindString(yaml); found != "" {
				t.Errorf("%s: write this in block style%s", path, found)
			}
		}
	}
}
