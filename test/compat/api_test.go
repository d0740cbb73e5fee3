package compat

import (
	"errors"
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

// apiBreaks returns the incompatible changes between two versions.
func apiBreaks(t *testing.T, from, to *version) (breaks []string) {
	for _, change := range apidiff.Changes(merge(from.load(t)), merge(to.load(t))).Changes {
		if !change.Compatible {
			breaks = append(breaks, strings.ReplaceAll(change.Message, exportedMark, ""))
		}
	}
	return breaks
}

func TestGoAPI(t *testing.T) {
	t.Parallel()
	unbroken(t, func(t *testing.T, v *version) []string { return apiBreaks(t, latest, v) },
		"bridge.NewMetrics: changed", "bridge.Options.DialPostgres: removed", "inbox.Beginner: removed",
		"saga.Timer.Every: removed",
		"consume/subscribe.HeaderOmitted: value changed", "consume/natsjs.Bucket: value changed",
		"consume/rabbitmq.Options.QueueArguments: removed", "consume/webhook.Config.MaxBody: removed")
}

// The latest release has the whole API of these, so TestGoAPI implies the result. The first release has a test
// with a list of exceptions.
func TestGoAPIOfEarlierReleases(t *testing.T) {
	eachOf(t, thatRun(releases[1:len(releases)-1]...), func(t *testing.T, old *version) {
		for _, message := range apiBreaks(t, old, today) {
			t.Errorf("broken since %s: %s", old.name, message)
		}
	})
}

// bridge.Options embeds an internal type, whose fields and methods are therefore public.
func TestGoProgramOutsideTheModule(t *testing.T) {
	t.Parallel()
	released := lines(must(latest.runProgram(t, "outside"))(t))
	unbroken(t, func(t *testing.T, v *version) []string {
		out, err := v.runProgram(t, "outside")
		if err != nil {
			return []string{err.Error()}
		}
		return released.missingIn(lines(out))
	}, "o.DialPostgres undefined")
}

// This includes the metrics that have a value only in rare states.
func TestGoMetricDescriptions(t *testing.T) {
	t.Parallel()
	keepsFacts(t, func(t *testing.T, v *version) facts { return lines(must(v.runProgram(t, "metrics"))(t)) }, "walferry_lost_offsets_total")
}

func lines(text string) facts {
	f := facts{}
	for line := range strings.Lines(text) {
		f[strings.TrimSpace(line)] = true
	}
	return f
}
