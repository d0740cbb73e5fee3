package compat

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

// importable lists the directories of the modules that other programs import.
var importable = []string{".", "consume", "inbox", "inbox/redisinbox", "outbox"}

var loaded sync.Map // directory -> func() ([]*packages.Package, error)

// load type-checks the packages of one module of v.
func (v *version) load(t *testing.T, dir string) []*packages.Package {
	t.Helper()
	dir = filepath.Join(must(v.dir())(t), dir)
	once, _ := loaded.LoadOrStore(dir, sync.OnceValues(func() ([]*packages.Package, error) {
		return packages.Load(&packages.Config{Dir: dir, Env: buildEnv(), Mode: packages.LoadSyntax}, "./...")
	}))
	all := must(once.(func() ([]*packages.Package, error))())(t)
	if len(all) == 0 || packages.PrintErrors(all) > 0 {
		t.Fatalf("the packages in %s do not load", dir)
	}
	return all
}

// apiBreaks returns the incompatible changes of a module between two versions.
func apiBreaks(t *testing.T, from, to *version, dir string) (breaks []string) {
	for _, change := range apidiff.Changes(merge(from.load(t, dir)), merge(to.load(t, dir))).Changes {
		if !change.Compatible {
			breaks = append(breaks, strings.ReplaceAll(change.Message, exportedMark, ""))
		}
	}
	return breaks
}

func TestGoAPI(t *testing.T) {
	t.Parallel()
	unbroken(t, func(t *testing.T, v *version) (breaks []string) {
		for _, dir := range importable {
			breaks = append(breaks, apiBreaks(t, latest, v, dir)...)
		}
		return breaks
	}, "bridge.NewMetrics: changed", "bridge.Options.DialPostgres: removed", "inbox.Beginner: removed")
}

// runProgram runs testdata/NAME/main.go in a module of its own, which requires the module in the directory dir of v.
func (v *version) runProgram(t *testing.T, dir, name string, args ...string) (string, error) {
	t.Helper()
	outside, path := t.TempDir(), filepath.Join(module, dir)
	check(t, os.CopyFS(outside, os.DirFS(filepath.Join("testdata", name))))
	for _, file := range []string{"go.mod", "go.sum"} {
		check(t, os.WriteFile(filepath.Join(outside, file), []byte(v.read(t, filepath.Join(dir, file))), 0o600))
	}
	must(output(outside, "go", "mod", "edit", "-module", "example.com/"+name, "-require", path+"@v0.0.0",
		"-replace", path+"="+filepath.Join(must(v.dir())(t), dir)))(t)
	return output(outside, "go", append([]string{"run", "."}, args...)...)
}

// bridge.Options embeds an internal type, whose fields and methods are therefore public.
func TestGoProgramOutsideTheModule(t *testing.T) {
	t.Parallel()
	released := lines(must(latest.runProgram(t, ".", "outside"))(t))
	unbroken(t, func(t *testing.T, v *version) []string {
		out, err := v.runProgram(t, ".", "outside")
		if err != nil {
			return []string{err.Error()}
		}
		return released.missingIn(lines(out))
	}, "o.DialPostgres undefined")
}

// This includes the metrics that have a value only in rare states.
func TestGoMetricDescriptions(t *testing.T) {
	t.Parallel()
	keepsFacts(t, func(t *testing.T, v *version) facts { return lines(must(v.runProgram(t, ".", "metrics"))(t)) }, "walferry_lost_offsets_total")
}

func lines(text string) facts {
	f := facts{}
	for line := range strings.Lines(text) {
		f[strings.TrimSpace(line)] = true
	}
	return f
}
