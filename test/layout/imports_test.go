package layout

import (
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/walferry/walferry"

// A rule limits the imports of some packages. The standard library is always allowed.
//
// Its lists are patterns as for the go command: ./name is a package of this
// repository, and name/... also has the packages below it.
type rule struct {
	in        string // the packages that the rule is about
	except    string // packages that it leaves alone
	withTests bool   // their tests follow it too, because those also add to the module's go.mod

	only  string // all that they may import beside each other; a rule that has only `never` allows the rest
	never string // what they must not import
	but   string // exceptions to never

	why string
}

// An edge is one import of one file.
type edge struct {
	file     string // such as ./internal/route/router.go
	imported string // such as ./event, or the path of another module's package
}

func (e edge) importer() string { return e.file[:strings.LastIndex(e.file, "/")] }

func (e edge) inATest() bool { return strings.HasSuffix(e.file, "_test.go") }

func matches(patterns, name string) bool {
	return slices.ContainsFunc(strings.Fields(patterns), func(pattern string) bool {
		top, recursive := strings.CutSuffix(pattern, "/...")
		return name == top || recursive && strings.HasPrefix(name, top+"/")
	})
}

func (r rule) isAbout(pkg string) bool { return matches(r.in, pkg) && !matches(r.except, pkg) }

func (r rule) appliesTo(e edge) bool {
	if e.inATest() && !r.withTests {
		return false
	}
	return r.isAbout(e.importer())
}

func (r rule) allows(imported string) bool {
	if matches(r.never, imported) {
		return matches(r.but, imported)
	}
	allowsTheRest := r.only == "" && r.never != ""
	return allowsTheRest || r.isAbout(imported) || matches(r.only, imported)
}

// violations returns a message for each rule that the import breaks.
func violations(e edge) (messages []string) {
	for _, r := range rules {
		if r.appliesTo(e) && !r.allows(e.imported) {
			messages = append(messages, fmt.Sprintf("%s must not import %s: %s", e.file, e.imported, r.why))
		}
	}
	return messages
}

// readImports returns the imports of all Go files in all modules, whatever their build tags.
// It leaves out the standard library.
func readImports(t *testing.T) (all []edge) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := name != "." && strings.HasPrefix(entry.Name(), ".")
		if entry.IsDir() && (hidden || entry.Name() == "testdata") {
			return fs.SkipDir
		}
		if entry.IsDir() || !strings.HasSuffix(name, ".go") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), root+name, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, spec := range file.Imports {
			imported := strings.Trim(spec.Path.Value, `"`)
			if host, _, _ := strings.Cut(imported, "/"); strings.Contains(host, ".") {
				all = append(all, edge{file: "./" + name, imported: strings.Replace(imported, module, ".", 1)})
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestImportsFollowTheRules(t *testing.T) {
	for _, e := range readImports(t) {
		for _, message := range violations(e) {
			t.Error(message)
		}
	}
}

// A rule would end unnoticed if its package were renamed, and an allowance would outlive its reason.
func TestTheRulesAreUpToDate(t *testing.T) {
	imports := readImports(t)
	for _, r := range rules {
		for pattern := range strings.FieldsSeq(r.in + " " + r.except + " " + r.never) {
			folder, isOurs := strings.CutPrefix(strings.TrimSuffix(pattern, "/..."), "./")
			if _, err := os.Stat(root + folder); isOurs && err != nil {
				t.Errorf("a rule names %s: %v", pattern, err)
			}
		}
		for pattern := range strings.FieldsSeq(r.only + " " + r.but) {
			uses := func(e edge) bool { return r.appliesTo(e) && matches(pattern, e.imported) }
			if !slices.ContainsFunc(imports, uses) {
				t.Errorf("nothing in %s imports %s: remove it from the rule", r.in, pattern)
			}
		}
	}
}

func TestTheRulesFindPlantedImports(t *testing.T) {
	const kgo = "github.com/twmb/franz-go/pkg/kgo"
	tests := []struct {
		edge
		want int // broken rules
	}{
		{edge{"./internal/event/a.go", "github.com/rs/zerolog"}, 1},
		{edge{"./decode/a.go", "github.com/jackc/pgx/v5"}, 1},
		{edge{"./decode/a_test.go", "github.com/jackc/pgx/v5"}, 0},
		{edge{"./internal/route/debezium/a.go", "./internal/route"}, 0},
		{edge{"./internal/route/debezium/a.go", "./sink"}, 1},
		{edge{"./saga/a_test.go", kgo}, 1},
		{edge{"./consume/a.go", "./consume/natsjs"}, 1},
		{edge{"./consume/telemetry/a.go", "go.opentelemetry.io/otel/sdk/trace"}, 1},
		{edge{"./examples/lock/a.go", "./internal/lib/wait"}, 1},
		{edge{"./sink/kafka/a.go", "github.com/twmb/franz-go/pkg/kfake"}, 1},
		{edge{"./internal/bridge/a.go", "./internal/commands/prune"}, 1},
		{edge{"./internal/delivery/a.go", "./internal/bridge"}, 1},
		{edge{"./internal/delivery/a.go", "./internal/wiring"}, 1},
		{edge{"./internal/commands/prune/a.go", "./internal/wal"}, 1},
		{edge{"./internal/commands/prune/a.go", kgo}, 1},
		{edge{"./internal/commands/prune/a.go", "github.com/twmb/franz-go/pkg/sr"}, 0},
		{edge{"./internal/commands/prune/a.go", "github.com/nats-io/nats.go/jetstream"}, 1},
		{edge{"./internal/lib/spill/a.go", kgo}, 2},
		{edge{"./cmd/walferry/a.go", "./internal/testkit/site"}, 1},
		{edge{"./cmd/walferry-demo/a.go", "./internal/testkit/servers"}, 0},
	}
	for _, test := range tests {
		if got := violations(test.edge); len(got) != test.want {
			t.Errorf("%s imports %s: got %q, want %d violations", test.file, test.imported, got, test.want)
		}
	}
}

func TestImportsPointOneWay(t *testing.T) {
	folders := mappedFolders(t)
	rowOf := func(pkg string) int {
		return slices.IndexFunc(folders, func(folder string) bool { return matches("./internal/"+folder+"/...", pkg) })
	}
	checked := 0
	for _, e := range readImports(t) {
		from, to := rowOf(e.importer()), rowOf(e.imported)
		if e.inATest() || from < 0 || to < 0 {
			continue
		}
		checked++
		if to > from {
			t.Errorf("%s imports %s, which is below it in the map", e.file, e.imported)
		}
	}
	if checked < 100 {
		t.Errorf("found %d imports: does this test still look in the right places?", checked)
	}
}
