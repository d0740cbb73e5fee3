package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
)

// repository is what the tests of this file compare: the parts, and the files.
type repository struct {
	*testing.T
	root    string
	parts   []part
	jobs    []job
	sources []source
}

func openRepository(t *testing.T) repository {
	t.Helper()
	root, err := repo.Root()
	must(t, err)
	r := repository{T: t, root: root}
	r.parts, err = readParts(root)
	must(t, err)
	r.sources, err = readSources(root)
	must(t, err)
	r.jobs, err = plan(root, r.parts, r.sources)
	must(t, err)
	return r
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (r repository) read(path string) string {
	r.Helper()
	text, err := os.ReadFile(filepath.Join(r.root, path))
	must(r.T, err)
	return string(text)
}

const tableOfFaults = "test/integration/failures/faults/matrix_table_test.go"

func TestEveryTestIsInAPart(t *testing.T) {
	r := openRepository(t)
	faults := r.read(tableOfFaults)
	tests := 0
	for _, s := range r.sources {
		var reached []string
		for _, j := range r.jobs {
			reached = append(reached, j.testsIn(s)...)
		}
		onlyWithFaults := !s.builds("linux") && s.builds("linux", "faults")
		for _, test := range s.tests {
			tests++
			isAFault := onlyWithFaults && regexp.MustCompile(`\b`+test+`\b`).MatchString(faults)
			if !slices.Contains(reached, test) && !isAFault {
				t.Errorf("%s: no part of %s runs %s", s.path, partsFile, test)
			}
		}
	}
	if tests < 1000 {
		t.Errorf("found %d tests: does this test still look in the right places?", tests)
	}
}

// A folder that is added to a group is tested for each push, unless it has a build tag.
func TestEveryGroupIsARegressionPart(t *testing.T) {
	r := openRepository(t)
	entries, err := os.ReadDir(filepath.Join(r.root, groups))
	must(t, err)
	for _, entry := range entries {
		hasGroup := func(p part) bool {
			return p.Name == entry.Name() && p.Level == "regression" && p.Runs[0].In == groups+p.Name+"/*"
		}
		if entry.IsDir() && !slices.ContainsFunc(r.parts, hasGroup) {
			t.Errorf("no regression part %s begins with all folders of that group", entry.Name())
		}
	}
}

// Otherwise a test that is renamed would leave its part unnoticed.
func TestEveryPatternMatchesATest(t *testing.T) {
	r := openRepository(t)
	for _, j := range r.jobs {
		for _, pattern := range strings.Fields(j.Run) {
			alone := j
			alone.Run = pattern
			if !alone.hasWork(r.sources) {
				t.Errorf("no test in %s matches %s", j.name, pattern)
			}
		}
	}
}

func TestEveryGroupOfFaultsIsAPart(t *testing.T) {
	r := openRepository(t)
	table := r.read(tableOfFaults)
	var want []string
	for _, match := range regexp.MustCompile(`\{name: "([^"]+)", rows: `).FindAllStringSubmatch(table, -1) {
		want = append(want, "faults-"+match[1]+" GROUP="+match[1])
	}
	if len(want) == 0 || len(want) != strings.Count(table, "[]matrixRow{") {
		t.Fatalf("found %d groups in the table of faults, want one for each list of rows", len(want))
	}
	var got []string
	for _, p := range r.parts {
		if strings.HasPrefix(p.Name, "faults-") {
			got = append(got, p.Name+" "+p.Runs[0].Env)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the parts\n%q, want\n%q", got, want)
	}
}

func TestTheMakefileHasTheTargetsThatPartsName(t *testing.T) {
	r := openRepository(t)
	var words []string
	for _, p := range r.parts {
		words = append(words, p.Needs...)
	}
	for _, j := range r.jobs {
		words = append(words, strings.Fields(j.Make)...)
	}
	makefile := r.read("Makefile") + r.read("test/servers/tools.mk")
	for _, word := range words {
		isVariable := strings.Contains(word, "=")
		if !isVariable && !strings.Contains(makefile, "\n"+word+":") {
			t.Errorf("the Makefile has no target %s", word)
		}
	}
}

func TestEveryLevelRunsSomewhere(t *testing.T) {
	r := openRepository(t)
	want := map[string]string{
		".github/workflows/ci.yml":        "test ci regression",
		".github/workflows/scheduled.yml": "long",
	}
	if !strings.Contains(r.read(".ci/run"), "make test ALSO=ci\n") {
		t.Error(".ci/run does not run the levels test and ci")
	}
	for path, levels := range want {
		got := regexp.MustCompile(`go run \./test/parts -names ([a-z ]*[a-z])`).FindStringSubmatch(r.read(path))
		if got == nil || got[1] != levels {
			t.Errorf("%s: got %q, want that it asks for the parts of: %s", path, got, levels)
		}
	}
}

// Which RabbitMQ a machine gets depends on whether it has micromamba, for example.
func TestAllWorkflowsPrepareTheirMachinesAlike(t *testing.T) {
	r := openRepository(t)
	paths, err := filepath.Glob(filepath.Join(r.root, ".github/workflows/*.yml"))
	must(t, err)
	if len(paths) == 0 {
		t.Fatal("found no workflow")
	}
	for _, path := range paths {
		text := r.read(strings.TrimPrefix(path, r.root))
		for _, job := range strings.Split(text, "runs-on:")[1:] {
			if strings.Contains(job, "make ") && !strings.Contains(job, "uses: ./.github/actions/prepare") {
				t.Errorf("%s: a job calls make without the action prepare", filepath.Base(path))
			}
		}
	}
}

// The linter compiles what it reads, so this is also where a file with a rare tag is compiled for each change.
func TestLintHasEveryBuildTag(t *testing.T) {
	r := openRepository(t)
	match := regexp.MustCompile(`build-tags: \[(.*)\]`).FindStringSubmatch(r.read(".golangci.yml"))
	if match == nil {
		t.Fatal(".golangci.yml has no build-tags")
	}
	tags := strings.Split(match[1], ", ")
	onLinux := append([]string{"linux", "unix"}, tags...)
	for _, s := range r.sources {
		if !s.builds(onLinux...) && !s.builds(tags...) {
			t.Errorf("%s: add %s to build-tags in .golangci.yml", s.path, s.constraint)
		}
	}
}
