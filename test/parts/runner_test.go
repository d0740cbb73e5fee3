package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// sample is a repository with a package for each way in which tests end.
var sample = map[string]string{
	"go.mod":   "module " + module + "\n",
	"Makefile": ".PHONY: good bad\ngood:\n\ttrue\nbad:\n\techo reason-of-make; false\n",
	"good/a_test.go": testFile(
		`func TestOne(t *testing.T) { t.Log("chatter"); t.Run("sub", func(*testing.T) {}) }`,
		`func TestTwo(t *testing.T) {}`),
	"bad/a_test.go": testFile(
		`func TestFine(t *testing.T) { t.Log("chatter") }`,
		`func TestWrong(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Error("reason-of-test") }) }`),
	"crash/a_test.go":       testFile(`func TestCrash(t *testing.T) { go panic("reason-of-panic"); select {} }`),
	"broken/a_test.go":      testFile("var _ testing.T = reasonOfCompiler"),
	"good/other/go.mod":     "module other\n",
	"good/other/a_test.go":  "another module",
	"good/except/a_test.go": "left out",
}

func testFile(declarations ...string) string {
	return "package sample\nimport \"testing\"\n" + strings.Join(declarations, "\n")
}

func writeSample(t *testing.T) string {
	t.Helper()
	files := fstest.MapFS{}
	for name, text := range sample {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	root := t.TempDir()
	must(t, os.CopyFS(root, files))
	return root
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
		{run: run{Make: "good"}, last: "1 passed, 0 failed"},
		{run: run{Make: "bad"}, last: "0 passed, 1 failed", reason: "reason-of-make"},
	}
	for _, test := range tests {
		var out strings.Builder
		r := runner{root: writeSample(t), out: &out, only: test.only}
		passed, err := r.runParts(t.Context(), []part{{Name: "sample", Runs: []run{test.run}}})
		must(t, err)
		got := out.String()
		if want := test.reason == ""; passed != want || !strings.HasSuffix(got, "\n"+test.last+"\n") {
			t.Errorf("%+v: got passed=%t, want %t and the last line %q:\n%s", test.run, passed, want, test.last, got)
		}
		if !strings.Contains(got, test.reason) || strings.Contains(got, "chatter") {
			t.Errorf("%+v: want %q, and no output of tests that have passed:\n%s", test.run, test.reason, got)
		}
		log, err := os.ReadFile(filepath.Join(r.root, ".cache/logs/sample.log"))
		must(t, err)
		if !strings.Contains(string(log), test.reason) {
			t.Errorf("%+v: the log lacks %q:\n%s", test.run, test.reason, log)
		}
	}
}

func TestNothingToRunIsAnError(t *testing.T) {
	t.Parallel()
	for _, r := range []run{{In: "good"}, {In: "missing"}} {
		var out strings.Builder
		passed, err := runner{root: writeSample(t), out: &out, only: "NoSuchTest"}.runParts(t.Context(), []part{{Runs: []run{r}}})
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
		"- {name: a, level: ci, runs: [{run: x}]}",
		"- {name: a, level: ci, runs: [{in: x}]}\n- {name: a, level: ci, runs: [{in: y}]}",
	} {
		if _, err := parseParts([]byte(text)); err == nil {
			t.Errorf("got no error for %s", text)
		}
	}
}
