package compat

import (
	"errors"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

// notShipped matches the packages of tests and of the demo, which no program can import.
var notShipped = regexp.MustCompile(`^` + module + `/(test|internal/testkit|internal/demo|cmd/walferry-demo)(/|$)`)

// loadPackages type-checks the packages of all importable modules together, because one module has types of
// another in its API.
func (v *version) loadPackages() ([]*packages.Package, error) {
	dir, err := v.programModule()
	if err != nil {
		return nil, err
	}
	v.usingModule.Lock()
	defer v.usingModule.Unlock()
	listed, err := output(dir, "go", "list", "-mod=mod", module+"/...")
	if err != nil {
		return nil, err
	}
	shipped := slices.DeleteFunc(strings.Fields(listed), notShipped.MatchString)
	all, err := typeCheck(dir, shipped...)
	if err != nil {
		return nil, err
	}
	root, _ := v.dir() // programModule has reported its error
	if _, err := os.Stat(filepath.Join(root, redisModule)); errors.Is(err, os.ErrNotExist) {
		return all, nil
	}
	more, err := typeCheck(filepath.Join(root, redisModule), "./...")
	return append(all, more...), err
}

func typeCheck(dir string, patterns ...string) ([]*packages.Package, error) {
	return packages.Load(&packages.Config{Dir: dir, Env: buildEnv(), Mode: packages.LoadSyntax}, patterns...)
}

// load returns the packages of v.
func (v *version) load(t *testing.T) []*packages.Package {
	t.Helper()
	all := must(v.packages())(t)
	if len(all) == 0 || packages.PrintErrors(all) > 0 {
		t.Fatalf("the packages of %s do not load", v.name)
	}
	return all
}

// forServices matches the packages of the modules that services import. The main module has no Go API.
var forServices = regexp.MustCompile(`^` + module + `/(outbox|inbox|consume|saga)(/|$)`)

// api returns what services may use of v, as one package.
func (v *version) api(t *testing.T) *types.Package {
	isOther := func(p *packages.Package) bool { return !forServices.MatchString(p.PkgPath) }
	return merge(slices.DeleteFunc(slices.Clone(v.load(t)), isOther))
}

func TestGoAPI(t *testing.T) {
	t.Parallel()
	unbroken(t, func(t *testing.T, v *version) (breaks []string) {
		for _, change := range apidiff.Changes(latest.api(t), v.api(t)).Changes {
			if !change.Compatible {
				breaks = append(breaks, strings.ReplaceAll(change.Message, exportedMark, ""))
			}
		}
		return breaks
	}, "inbox.Beginner: removed", "saga.Timer.Every: removed",
		"consume/subscribe.HeaderOmitted: value changed", "consume/natsjs.Bucket: value changed",
		"consume/rabbitmq.Options.QueueArguments: removed", "consume/webhook.Config.MaxBody: removed")
}

// The examples that people copy from the latest release still compile. The others use the tests' harness.
func TestExamplesOfTheReleaseCompile(t *testing.T) {
	t.Parallel()
	released := filepath.Join(must(latest.dir())(t), "examples")
	unbroken(t, func(t *testing.T, v *version) []string {
		requirements := filepath.Join(t.TempDir(), "go.mod")
		replaced := strings.ReplaceAll(v.read(t, "examples/go.mod"), "=> ../", "=> "+must(v.dir())(t)+"/")
		check(t, os.WriteFile(requirements, []byte(replaced), 0o600))
		check(t, os.WriteFile(strings.TrimSuffix(requirements, "mod")+"sum", []byte(v.read(t, "examples/go.sum")), 0o600))
		_, err := output(released, "go", "build", "-modfile", requirements, "./nats/...", "./orm/...", "./rabbitmq/...", "./service/...")
		if err != nil {
			return []string{err.Error()}
		}
		return nil
	}, "undefined: subscribe.WithInbox")
}

// metricRow matches the name, the type and the labels of a metric in the reference.
var metricRow = regexp.MustCompile("(?m)^\\| `walferry_\\w+` \\|[^|]*\\|[^|]*\\|")

// The reference is generated from the code, and includes the metrics that have a value only in rare states.
func TestDocumentedMetrics(t *testing.T) {
	t.Parallel()
	keepsFacts(t, func(t *testing.T, v *version) facts {
		return lines(strings.Join(metricRow.FindAllString(v.read(t, "docs/reference/metrics.md"), -1), "\n"))
	}, "walferry_lost_offsets_total")
}

func lines(text string) facts {
	f := facts{}
	for line := range strings.Lines(text) {
		f[strings.TrimSpace(line)] = true
	}
	return f
}
