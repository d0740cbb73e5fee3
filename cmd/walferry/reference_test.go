package main

import (
	"cmp"
	"encoding"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/walferry/walferry/internal/testkit/reference"
)

func TestReference(t *testing.T) {
	reference.Check(t, "commands.md", "Edit the help in cmd/walferry instead.", commandsPage(t))
	reference.Check(t, "json.md", "Edit only the descriptions of fields, which it keeps.", jsonPage(t))
}

func anchorOf(cmd *cobra.Command) string { return "#" + strings.ReplaceAll(nameOf(cmd), " ", "-") }

func commandsPage(t *testing.T) string {
	b, root := &strings.Builder{}, rootCommand(newProcess())
	b.WriteString("# Commands\n\n| group | command | purpose |\n|---|---|---|\n")
	for _, group := range root.Groups() {
		title := group.Title
		for _, cmd := range actions() {
			if cmp.Or(cmd.GroupID, cmd.Parent().GroupID) == group.ID {
				fmt.Fprintf(b, "| %s | [`%s`](%s) | %s |\n", title, nameOf(cmd), anchorOf(cmd), cmd.Short)
				title = ""
			}
		}
	}
	b.WriteString("\n## Exit codes\n\n| code | meaning |\n|---|---|\n")
	for _, e := range exitCodes {
		fmt.Fprintf(b, "| %d | %s |\n", e.code, e.meaning)
	}
	b.WriteString("\n## Common flags\n\nA range of time is given with `--since` and `--until`. " +
		"[Configuration syntax](values.md) describes how times and durations are written.\n\n" +
		"A flag that selects events by one value, such as `--key`, `--since` or `--database`, refuses a second, different value. `find` and `tail` use the last `--since`.\n\n" +
		"The sections below repeat the following flags only where they have another meaning or default. `--json` has [its own page](json.md).\n\n" +
		"| flag | meaning | not for |\n|---|---|---|\n")
	for _, common := range commonFlags {
		var lacking []string
		for _, name := range slices.Sorted(maps.Keys(without[common.name])) {
			lacking = append(lacking, "`"+name+"`")
		}
		fmt.Fprintf(b, "| `%s` | %s | %s |\n", common.flag, common.usage, strings.Join(lacking, ", "))
	}
	for _, cmd := range actions() {
		help := walferry(t, strings.Fields(nameOf(cmd)+" --help")...).stdout
		fmt.Fprintf(b, "\n## %s\n\n```text\n%s```\n", nameOf(cmd), withoutCommonFlags(help))
	}
	return b.String()
}

// commonFlags are the flags that most commands describe alike.
var commonFlags = []struct{ name, flag, usage string }{
	{"config", "-c, --config file", `configuration file, or - for standard input; also WALFERRY_CONFIG (default "walferry.yaml")`},
	{"database", "--database name", "only the database with this name"},
	{"json", "--json", "print the result as JSON"},
	{"timeout", "--timeout duration", "give up after this duration; 0 means no limit"},
}

// withoutCommonFlags removes --help, and each flag whose text is that of commonFlags.
func withoutCommonFlags(help string) string {
	withContinuations := regexp.MustCompile(`(?m)^ {2,6}-.*\n( {7,}.*\n)*`)
	text, flags, _ := strings.Cut(help, "\nFlags:\n")
	flags = withContinuations.ReplaceAllStringFunc(flags, func(lines string) string {
		oneLine := strings.Join(strings.Fields(lines), " ")
		isCommon := strings.HasPrefix(oneLine, "-h, --help ")
		for _, common := range commonFlags {
			isCommon = isCommon || oneLine == common.flag+" "+common.usage
		}
		if isCommon {
			return ""
		}
		return lines
	})
	if flags == "" {
		return text
	}
	return text + "\nFlags:\n" + flags
}

const jsonIntro = "# JSON\n\n" +
	"With `--json`, standard output contains only JSON. Messages for people go to standard error, and the [exit code](commands.md#exit-codes) is the same.\n" +
	"A command that fails before it has a result prints no JSON.\n\n" +
	"Later versions may add fields, but do not remove any. Reasons, notes and messages may be reworded. A field marked with `?` may be absent.\n" +
	"An empty array or an unknown object may be `null`. Times are in RFC 3339. In a path, `[]` stands for each element, and `*` for each key.\n"

// jsonFields lists the fields of what the commands print. Names and types come from the code. A description is kept from the page; that of
// a new field is its comment.
type jsonFields struct {
	*testing.T
	strings.Builder
	cmd       *cobra.Command
	described map[[2]string]string    // by command and path
	listed    map[reflect.Type]string // where the fields of a struct are
}

func jsonPage(t *testing.T) string {
	j := &jsonFields{T: t, described: map[[2]string]string{}, listed: map[reflect.Type]string{}}
	page, _ := os.ReadFile(reference.Path("json.md"))
	for section := range strings.SplitSeq(string(page), "\n## ") {
		name, _, _ := strings.Cut(section, "\n")
		for _, row := range regexp.MustCompile("(?m)^\\| `([^`]+)`\\?? \\|[^|]*\\|(.*)\\|$").FindAllStringSubmatch(section, -1) {
			j.described[[2]string{name, row[1]}] = strings.TrimSpace(row[2])
		}
	}
	j.WriteString(jsonIntro)
	for _, j.cmd = range actions() {
		if f := j.cmd.Flag("json"); f != nil {
			j.command(f)
		}
	}
	return j.String()
}

func (j *jsonFields) command(f *pflag.Flag) {
	typed, ok := f.Value.(interface{ Printed() reflect.Type })
	if !ok {
		j.Errorf("`%s` must add --json with jsonFlag, so that the reference knows its fields", j.cmd.CommandPath())
		return
	}
	object, path := innermost(typed.Printed(), "")
	shape := map[string]string{"": "One object", "[]": "An array of objects"}[path]
	if _, item, each := strings.Cut(f.Usage, " for each "); each {
		shape = "One object for each " + item
	}
	fmt.Fprintf(j, "\n## %s\n\n%s%s.\n", nameOf(j.cmd), shape, j.listed[object])
	if j.listed[object] == "" {
		j.WriteString("\n| field | type | description |\n|---|---|---|\n")
		j.object(object, "")
	}
}

// object lists the fields of a struct, and lets later uses of it refer to them. path is "" or ends with a dot.
func (j *jsonFields) object(object reflect.Type, path string) {
	where := fmt.Sprintf("in [%s](%s)", nameOf(j.cmd), anchorOf(j.cmd))
	if path != "" {
		where = "`" + strings.TrimSuffix(path, ".") + "` " + where
	}
	j.listed[object] = ", as " + where
	j.fields(object, path)
}

func (j *jsonFields) fields(object reflect.Type, path string) {
	for f := range object.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		at := path + cmp.Or(name, f.Name)
		inner, below := innermost(f.Type, at)
		switch {
		case f.Anonymous && name == "" && j.listed[inner] != "":
			fmt.Fprintf(j, "| %s… | | further fields%s |\n", path, j.listed[inner])
			continue
		case f.Anonymous && name == "":
			j.fields(inner, path)
			continue
		case !f.IsExported() || name == "-":
			continue
		}
		description, optional := j.described[[2]string{nameOf(j.cmd), at}], ""
		if description == "" {
			description = commentOf(object, f.Name)
		}
		if description == "" {
			j.Errorf("`%s --json`: describe %s in docs/reference/json.md, after `make reference`", j.cmd.CommandPath(), at)
		}
		if strings.Contains(options, "omit") {
			optional = "?"
		}
		fmt.Fprintf(j, "| `%s`%s | %s%s | %s |\n", at, optional, jsonType(f.Type), j.listed[inner], description)
		if jsonType(inner) == "object" && j.listed[inner] == "" {
			j.object(inner, below+".")
		}
	}
}

// innermost returns the type inside of all pointers, arrays and maps, with its path.
func innermost(t reflect.Type, path string) (reflect.Type, string) {
	if step, ok := map[reflect.Kind]string{reflect.Pointer: "", reflect.Slice: "[]", reflect.Array: "[]", reflect.Map: ".*"}[t.Kind()]; ok {
		return innermost(t.Elem(), path+step)
	}
	return t, path
}

func jsonType(t reflect.Type) string {
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return jsonType(t.Elem())
	case t == reflect.TypeFor[time.Time]():
		return "time"
	case kind == reflect.String, t == reflect.TypeFor[[]byte](), reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return "string"
	case kind == reflect.Slice, kind == reflect.Array:
		return "array of " + jsonType(t.Elem())
	case kind == reflect.Map:
		return "map of " + jsonType(t.Elem())
	case kind == reflect.Struct:
		return "object"
	case kind == reflect.Bool:
		return "boolean"
	case kind == reflect.Interface:
		return "any"
	}
	return "number"
}

// commentOf returns the comment of a field in the source, as one line.
func commentOf(object reflect.Type, field string) (comment string) {
	paths, _ := filepath.Glob(strings.Replace(object.PkgPath(), "github.com/walferry/walferry", "../..", 1) + "/*.go")
	for _, path := range paths {
		file, _ := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments) // it has been compiled
		for node := range ast.Preorder(file) {
			if spec, ok := node.(*ast.TypeSpec); !ok || spec.Name.Name != object.Name() {
				continue
			}
			for inner := range ast.Preorder(node) {
				if f, ok := inner.(*ast.Field); ok && len(f.Names) > 0 && f.Names[0].Name == field {
					comment = cmp.Or(f.Comment.Text(), strings.TrimPrefix(f.Doc.Text(), field+" is "))
				}
			}
		}
	}
	return strings.TrimSuffix(strings.Join(strings.Fields(comment), " "), ".")
}
