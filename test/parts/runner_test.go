package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// fakeMake lets these tests pass on a machine that has only Go. It notes when each call begins and ends.
// The targets ping and pong end only when both have begun.
const fakeMake = `#!/bin/sh
shift 2
echo "+$*" >>calls
case $1 in
bad) echo reason-of-make; exit 1 ;;
ping | pong) until grep -q +ping calls && grep -q +pong calls; do sleep 0.01; done ;;
esac
echo "-$*" >>calls
`

// sample is a repository with a package for each way in which tests end.
var sample = map[string]string{
	"go.mod": "module " + module + "\ngo 1.26\n",
	"make":   fakeMake,
	"good/a_test.go": testFile(
		`func TestOne(t *testing.T) { t.Log("chatter"); t.Run("sub", func(*testing.T) {}) }`,
		`func TestTwo(t *testing.T) {}`),
	"bad/a_test.go": testFile(
		`func TestFine(t *testing.T) { t.Log("chatter") }`,
		`func TestWrong(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Error("reason-of-test") }) }`),
	"crash/a_test.go":       testFile(`func TestCrash(t *testing.T) { go panic("reason-of-panic"); select {} }`),
	"broken/a_test.go":      testFile("func TestBroken(t *testing.T) { reasonOfCompiler() }"),
	"good/other/go.mod":     "module other\n",
	"good/other/a_test.go":  "another module",
	"good/except/a_test.go": "left out",
}

func testFile(declarations ...string) string {
	return "package sample\nimport \"testing\"\n" + strings.Join(declarations, "\n")
}

// sampleRunner returns a runner in a copy of the sample.
func sampleRunner(t *testing.T, out io.Writer) runner {
	t.Helper()
	files := fstest.MapFS{}
	for name, text := range sample {
		files[name] = &fstest.MapFile{Data: []byte(text), Mode: 0o755}
	}
	root := t.TempDir()
	must(t, os.CopyFS(root, files))
	return runner{root: root, out: out, make: filepath.Join(root, "make"), jobs: 1}
}

func runAll(t *testing.T, r runner, parts ...part) (passed bool, err error) {
	return r.runParts(t.Context(), parts, parts)
}

func TestEachFailureIsCountedAndExplained(t *testing.T) {
	t.Parallel()
	tests := []struct {
		run    run
		only   string
		last   string
		reason string
	}{
		{run: run{In: "good/...", Except: "good/except"}, last: "2 passed, 0 failed"},
		{run: run{In: "good bad"}, only: "Two", last: "1 passed, 0 failed"},
		{run: run{In: "./..."}, only: "Two", last: "1 passed, 0 failed"}, // it builds no other package
		{run: run{In: "bad"}, last: "1 passed, 1 failed", reason: "reason-of-test"},
		{run: run{In: "crash"}, last: "0 passed, 1 failed", reason: "reason-of-panic"},
		{run: run{In: "broken"}, last: "0 passed, 1 failed", reason: "reasonOfCompiler"},
		{run: run{In: "good", Flags: "-count many"}, last: "0 passed, 1 failed", reason: `"many"`},
		{run: run{In: "good", Tests: "TestOne/sub"}, last: "1 passed, 0 failed"},
		{run: run{In: "good", Tests: "TestOne/su"}, last: "1 passed, 1 failed", reason: "has no test TestOne/su"},
		{run: run{Make: "good"}, last: "1 passed, 0 failed"},
		{run: run{Make: "bad"}, last: "0 passed, 1 failed", reason: "reason-of-make"},
	}
	for _, test := range tests {
		var out strings.Builder
		r := sampleRunner(t, &out)
		r.only = test.only
		passed, err := runAll(t, r, part{Name: "sample", Runs: []run{test.run}})
		must(t, err)
		got := out.String()
		if want := test.reason == ""; passed != want || !strings.HasSuffix(got, "\n"+test.last+"\n") {
			t.Errorf("%+v: got passed=%t, want %t and the last line %q:\n%s", test.run, passed, want, test.last, got)
		}
		if !strings.Contains(got, test.reason) || strings.Contains(got, "chatter") {
			t.Errorf("%+v: want %q, and no output of tests that have passed:\n%s", test.run, test.reason, got)
		}
	}
}

func TestTheLogHasAllOutput(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	r := sampleRunner(t, &out)
	_, err := runAll(t, r, part{Name: "sample", Runs: []run{{In: "bad"}}})
	must(t, err)
	log := failedLog(t, r, "sample-bad")
	if !strings.Contains(log, "chatter") || !strings.Contains(log, "reason-of-test") {
		t.Errorf("want the output of both tests:\n%s", log)
	}
	if !regexp.MustCompile(`FAIL  sample: bad +\d+ s  CPU +\d+ s  1 passed, 1 failed`).MatchString(out.String()) {
		t.Errorf("want the wall and CPU time of the folder:\n%s", &out)
	}
}

// failedLog returns the log of the only failed run of a job.
func failedLog(t *testing.T, r runner, job string) string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(r.root, ".cache/logs", job+".failed-*.log"))
	if err != nil || len(paths) != 1 {
		t.Fatalf("got the logs %q and %v, want one", paths, err)
	}
	log, err := os.ReadFile(paths[0])
	must(t, err)
	return string(log)
}

func TestTheDumpOfACrashOutlastsARepeat(t *testing.T) {
	t.Parallel()
	const goroutines = 2000
	var out strings.Builder
	r := sampleRunner(t, &out)
	source := filepath.Join(r.root, "crash/a_test.go")
	crash := part{Name: "sample", Runs: []run{{In: "crash"}}}
	for _, ending := range []string{"new(sync.Mutex).Unlock()", "_ = new(sync.Mutex)"} {
		test := fmt.Sprintf("func TestCrash(t *testing.T) { for range %d { go bystander() }; %s }", goroutines, ending)
		must(t, os.WriteFile(source, []byte(testFile(`import "sync"`, "//go:noinline\nfunc bystander() { select {} }", test)), 0o600))
		_, err := runAll(t, r, crash)
		must(t, err)
	}

	for name, text := range map[string]string{"screen": out.String(), "log": failedLog(t, r, "sample-crash")} {
		if got := strings.Count(text, "crash.bystander()"); got != goroutines || !strings.Contains(text, "fatal error: ") {
			t.Errorf("the %s has %d goroutines, want the fatal error and %d", name, got, goroutines)
		}
	}
}

// calls returns the notes of fakeMake.
func calls(t *testing.T, r runner) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(r.root, "calls"))
	must(t, err)
	return strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", ", ")
}

func TestTheQueueBeginsWithTheLongestJob(t *testing.T) {
	t.Parallel()
	r := sampleRunner(t, io.Discard)
	r.record = true
	must(t, os.MkdirAll(filepath.Dir(filepath.Join(r.root, timesFile)), 0o755))
	must(t, os.WriteFile(filepath.Join(r.root, timesFile), []byte("# times\n 1000 a: make short\n 9000 b: make long\n5 b: make gone\n"), 0o600))
	_, err := runAll(t, r,
		part{Name: "a", Needs: []string{"x"}, Runs: []run{{Make: "short"}}},
		part{Name: "b", Needs: []string{"x", "y"}, Runs: []run{{Make: "long"}, {Make: "new"}}})
	must(t, err)
	if got, want := calls(t, r), "+x y, -x y, +new, -new, +long, -long, +short, -short"; got != want {
		t.Errorf("got the calls %s, want %s", got, want)
	}
	recorded, err := readTimes(r.root)
	must(t, err)
	_, hasNew := recorded["b: make new"]
	if len(recorded) != 3 || !hasNew || recorded["b: make long"] == 9000 {
		t.Errorf("got the times %v, want new ones for the three jobs", recorded)
	}
}

func TestPartsShareTheQueueAndSomeJobsRunAlone(t *testing.T) {
	t.Parallel()
	r := sampleRunner(t, io.Discard)
	r.jobs = 4
	_, err := runAll(t, r,
		part{Name: "a", Runs: []run{{Make: "limits", Alone: true}, {Make: "ping"}}},
		part{Name: "b", Verbose: true, Runs: []run{{Make: "measures"}}},
		part{Name: "c", Runs: []run{{Make: "pong"}}})
	must(t, err)
	if got, want := calls(t, r), "ng, +limits, -limits, +measures, -measures"; !strings.HasSuffix(got, want) {
		t.Errorf("got the calls %s, want that they end with %s", got, want)
	}
}

func TestARegressionPartRunsWhatNoOtherNames(t *testing.T) {
	t.Parallel()
	tests := []struct {
		level string
		other run
		want  string
	}{
		{"ci", run{In: "good", Tests: "TestOne"}, "TestTwo"},
		{"regression", run{In: "good", Tests: "TestTwo", Alone: true}, "TestOne"},
		{"ci", run{In: "good", Tests: "TestOne TestTwo"}, ""},
		{"ci", run{In: "good", Tests: "TestOne/sub"}, "TestOne TestTwo"},
		{"ci", run{In: "good", Tests: "TestOne", Flags: "-short"}, "TestOne TestTwo"},
		{"long", run{In: "good", Tests: "TestOne"}, "TestOne TestTwo"},
	}
	root := sampleRunner(t, io.Discard).root
	sources, err := readSources(root)
	must(t, err)
	for _, test := range tests {
		other := part{Name: "other", Level: test.level, Runs: []run{test.other}}
		rest := part{Name: "rest", Level: "regression", Runs: []run{{In: "g*"}}}
		jobs, err := plan(root, []part{other, rest}, sources)
		must(t, err)
		var got []string
		for _, j := range jobs[1:] {
			for _, s := range sources {
				got = append(got, j.testsIn(s)...)
			}
		}
		if strings.Join(got, " ") != test.want {
			t.Errorf("beside %+v at the level %s: got %q, want %s", test.other, test.level, got, test.want)
		}
	}
}

func TestNothingToRunIsAnError(t *testing.T) {
	t.Parallel()
	for _, r := range []run{{In: "good"}, {In: "missing"}} {
		only := sampleRunner(t, io.Discard)
		only.only = "NoSuchTest"
		passed, err := runAll(t, only, part{Runs: []run{r}})
		if passed || err == nil {
			t.Errorf("%+v: got passed=%t and the error %v, want an error", r, passed, err)
		}
	}
}

func TestChoose(t *testing.T) {
	parts := []part{{Name: "a", Level: "ci"}, {Name: "b", Level: "long"}, {Name: "c", Level: "ci"}}
	tests := map[string][]string{"b": {"b"}, "ci": {"a", "c"}, "c b ci": {"a", "b", "c"}, "b x": nil, "": nil}
	for words, want := range tests {
		chosen, err := choose(parts, strings.Fields(words))
		var got []string
		for _, p := range chosen {
			got = append(got, p.Name)
		}
		if !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("%q: got %v and the error %v, want %v", words, got, err, want)
		}
	}
}

func TestBadPartsAreRefused(t *testing.T) {
	for _, text := range []string{
		"- {name: a, level: weekly, runs: [{in: x}]}",
		"- {name: a, level: ci}",
		"- {name: a, level: ci, runs: [{in: x, tag: y}]}",
		"- {name: a, level: ci, runs: [{make: x, tags: y}]}",
		"- {name: a, level: long, runs: [{run: x}]}",
		"- {name: a, level: ci, runs: [{in: x, run: Kill}]}",
		"- {name: a, level: long, runs: [{in: x, run: Kill, tests: TestKills}]}",
		"- {name: a, level: ci, runs: [{in: x}]}\n- {name: a, level: ci, runs: [{in: y}]}",
	} {
		if _, err := parseParts([]byte(text)); err == nil {
			t.Errorf("got no error for %s", text)
		}
	}
}
