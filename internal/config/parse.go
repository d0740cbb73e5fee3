package config

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"

	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/route"
)

// LoadFor reads the file at path and parses it with the environment of the process. See [ParseFor].
func LoadFor(entries []string, path string) (*Config, error) {
	data, err := input.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read the configuration: %w", err)
	}
	return ParseFor(entries, path, data, os.LookupEnv)
}

// Parse validates the YAML in data and returns the configuration with its defaults filled in. name is the file name for errors and warnings; env
// looks up environment variables. Files that the configuration refers to are opened to check them. The error is an [Errors] with the first 100 problems.
func Parse(name string, data []byte, env func(string) (string, bool)) (*Config, error) {
	return ParseFor(nil, name, data, env)
}

// ParseFor is Parse for a command that works only on some entries: see [Chooses]. The files with the secrets and
// certificates of other entries may be missing or protected. A dsn_file may not, because it tells which entries share their tables.
func ParseFor(entries []string, name string, data []byte, env func(string) (string, bool)) (*Config, error) {
	d := &document{only: entries, file: name, env: env, nodes: map[string]node{"": {line: 1, column: 1}}, failed: make(map[string]bool)}
	config := new(Config)
	if root := d.parse(data); root != nil {
		setDefaults(reflect.ValueOf(config).Elem())
		binder{d}.bind(root, "", reflect.ValueOf(config).Elem(), "")
		d.adviseOnUnknown()
		validator{d}.validate(config)
	}
	if len(d.errs) > 0 {
		slices.SortStableFunc(d.errs, func(a, b *Error) int {
			return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
		})
		return nil, d.errs
	}
	config.warnings = d.warnings
	return config, nil
}

// Chooses reports whether an entry's name is among names, in which * stands for any text. No names
// choose all entries.
func Chooses(names []string, entry string) bool { return route.Allows(names, entry) }

// document is a configuration file that is being parsed. Parsing continues after an error, so that one run reports all errors.
type document struct {
	file     string
	env      func(string) (string, bool)
	nodes    map[string]node // the location of each value, keyed by YAML path such as databases[0].slot
	failed   map[string]bool // YAML paths that have an error already
	shared   []string        // those of sharedKeys that errors call sink.KEY
	scope    scope
	only     []string // chooses the entries that will be used
	unused   bool     // what is being checked belongs only to other entries
	unknown  []unknownKey
	errs     Errors
	warnings []string
}

// node is the location of a value in the YAML file. For scalars other than secrets, text is the value as written, with variables unexpanded.
type node struct {
	line, column int
	keyLine      int // a section or a list may begin below its key
	text         string
}

// pasted matches what comes with text from a web page or another editor, and says what is wrong with it.
var pasted = map[*regexp.Regexp]string{
	regexp.MustCompile(`(?m)^[ -]*([\w.<-]+:)?\x{a0}`): "this line has a no-break space (U+00A0): YAML needs ordinary spaces",
	regexp.MustCompile(`(?m)^ *\t[ \t]*[\w-]`):         "this line is indented with a tab: YAML needs spaces",
	regexp.MustCompile("(?m)^```"):                     "this line is a code fence of Markdown: remove it",
}

// documents returns the YAML documents in data, or nil after an error.
func (d *document) documents(data []byte) *ast.File {
	if err := CheckSize(data); err != nil {
		d.errorAt(node{line: 1, column: 1}, "%v", err)
		return nil
	}
	isInvalid := func(line []byte) bool { return !utf8.Valid(line) }
	if i := slices.IndexFunc(bytes.Split(data, []byte("\n")), isInvalid); i >= 0 {
		d.errorAt(node{line: i + 1, column: 1}, "not UTF-8: save the file as UTF-8")
		return nil
	}
	data = bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n")) // the YAML scanner miscounts lines that end in CRLF
	tokens, ok := d.tokens(data)
	if !ok {
		return nil
	}
	file, err := parser.Parse(withoutEmptyDocuments(tokens), 0, parser.AllowDuplicateMapKey())
	if err != nil {
		d.syntaxError(err, data)
		for pattern, problem := range pasted {
			if i := pattern.FindIndex(data); i != nil {
				d.errorAt(node{line: 1 + bytes.Count(data[:i[0]], []byte("\n")), column: 1}, "%s", problem)
			}
		}
		return nil
	}
	return file
}

// parse returns the root of the only YAML document in data, or nil after an error.
func (d *document) parse(data []byte) ast.Node {
	file := d.documents(data)
	if file == nil {
		return nil
	}
	var root ast.Node = &ast.NullNode{}
	for i, doc := range file.Docs {
		switch {
		case i > 0 && doc.Body != nil:
			d.errorAt(position(doc.Body), "only one YAML document may be in the file")
			return nil
		case doc.Body != nil:
			root = doc.Body
		}
	}
	return d.withoutAliases(root)
}

// errorf reports a problem with the value at a YAML path; the message is prefixed with the path. If the value or one of its parents already has an
// error, the new one is dropped as a follow-on error.
func (d *document) errorf(path, format string, args ...any) {
	path = d.written(path)
	for p := path; ; p = parent(p) {
		if d.failed[p] {
			return
		}
		if p == "" {
			break
		}
	}
	d.failed[path] = true
	d.errorAt(d.at(path), "%s %s%s", cmp.Or(path, theFile), fmt.Sprintf(format, args...), d.scope.note(path))
}

func (d *document) errorAt(at node, format string, args ...any) {
	if len(d.errs) == maxErrors {
		return
	}
	d.errs = append(d.errs, &Error{File: d.file, Line: at.line, Column: at.column, Message: fmt.Sprintf(format, args...)})
}

func (d *document) warnf(path, format string, args ...any) {
	path = d.written(path)
	warning := fmt.Sprintf("%s: %s %s", d.place(path), path, fmt.Sprintf(format, args...))
	if d.scope.entry == "" || !slices.Contains(d.warnings, warning) { // a section of the file is checked again for each scope that uses it
		d.warnings = append(d.warnings, warning)
	}
}

// at returns the location of the value at a YAML path. If the file lacks that value, it returns the location of the nearest parent.
func (d *document) at(path string) node {
	for {
		if at, ok := d.nodes[path]; ok {
			return at
		}
		path = parent(path)
	}
}

func (d *document) place(path string) string {
	at := d.at(path)
	return fmt.Sprintf("%s:%d:%d", d.file, at.line, at.column)
}

// quote returns the value at a YAML path as it was written, quoted for an error message.
func (d *document) quote(path string) string { return show(d.nodes[d.written(path)].text) }

// show quotes text for an error message. If text may be a misplaced connection string, show returns a placeholder.
func show(text string) string {
	if input.MaybeSecret(text) {
		return "the one given"
	}
	return fmt.Sprintf("%.60q", text)
}

func parent(path string) string {
	return path[:max(0, strings.LastIndexAny(path, ".["))]
}
