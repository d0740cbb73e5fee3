// Package targets checks that no test is forgotten: CI calls each target of the Makefile that tests something, and these reach each test.
package targets

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// ciCommands returns the arguments of each `make` in .ci/steps and in the scheduled workflow.
func ciCommands(t *testing.T) (commands []string) {
	t.Helper()
	line := regexp.MustCompile(`(?m)^(?: +- command: )?make (.*)$`)
	for _, path := range []string{".ci/steps", ".github/workflows/scheduled.yml"} {
		matches := line.FindAllStringSubmatch(read(t, path), -1)
		if len(matches) == 0 {
			t.Fatalf("found no call of make in %s", path)
		}
		for _, match := range matches {
			commands = append(commands, match[1])
		}
	}
	return commands
}

// A step that only one of them had would be missing for pull requests, or on a single machine.
func TestBothWaysToRunCIReadOneList(t *testing.T) {
	ownStep := regexp.MustCompile(`(?m)^[^#\n]*\bmake ([a-z-]+)`)
	for _, path := range []string{".ci/run", ".github/workflows/ci.yml"} {
		text := read(t, path)
		if !regexp.MustCompile(`(?m)^(done| +run:) .*\.ci/steps`).MatchString(text) {
			t.Errorf("%s does not read .ci/steps", path)
		}
		for _, match := range ownStep.FindAllStringSubmatch(text, -1) {
			if target := match[1]; target != "compose" { // it needs Docker, which .ci/run may not have
				t.Errorf("%s calls `make %s`: move that to .ci/steps", path, target)
			}
		}
	}
}

func TestCIReachesEveryTest(t *testing.T) {
	var calls []call
	for _, command := range ciCommands(t) {
		calls = append(calls, callsOf(t, command)...)
	}
	tests := 0
	for _, s := range sources(t) {
		for _, test := range s.tests {
			tests++
			if !slices.ContainsFunc(calls, func(c call) bool { return c.reaches(s, test) }) && !isAFault(t, s, test) {
				t.Errorf("%s: no target of .ci/steps or scheduled.yml runs %s", s.path, test)
			}
		}
	}
	if tests < 1000 {
		t.Errorf("found %d tests: does this test still look in the right places?", tests)
	}
}

// isAFault reports whether the table of the fault suite names a test that has the suite's tag.
func isAFault(t *testing.T, s source, test string) bool {
	t.Helper()
	table := read(t, "test/integration/faults/matrix_table_test.go")
	return !s.builds(nil, true) && s.builds([]string{"faults"}, true) && regexp.MustCompile(`\b`+test+`\b`).MatchString(table)
}

func TestCICallsEveryTargetThatTests(t *testing.T) {
	rules := map[string]string{} // prerequisites and recipe
	for _, match := range regexp.MustCompile(`(?m)^([a-z-]+):([^#\n]*).*((?:\n\t.*)*)`).FindAllStringSubmatch(read(t, "Makefile"), -1) {
		rules[match[1]] = match[2] + match[3]
	}
	called := strings.Fields(strings.Join(ciCommands(t), " "))
	for i := 0; i < len(called); i++ {
		prerequisites, recipe, _ := strings.Cut(rules[called[i]], "\n")
		called = append(called, strings.Fields(prerequisites)...)
		for _, match := range regexp.MustCompile(`\$\(MAKE\) ([a-z-]+)`).FindAllStringSubmatch(recipe, -1) {
			called = append(called, match[1])
		}
	}
	if !slices.Contains(called, "integration") {
		t.Fatalf("got the targets %v, want integration among them", called)
	}
	for target := range rules {
		if !slices.Contains(called, target) && len(callsOf(t, target)) > 0 {
			t.Errorf("neither .ci/steps nor scheduled.yml calls `make %s`", target)
		}
	}
}

// The linter compiles what it reads, so this is also where a file with a rare tag is compiled for each change.
func TestLintHasEveryBuildTag(t *testing.T) {
	match := regexp.MustCompile(`build-tags: \[(.*)\]`).FindStringSubmatch(read(t, ".golangci.yml"))
	if match == nil {
		t.Fatal(".golangci.yml has no build-tags")
	}
	tags := strings.Split(match[1], ", ")
	for _, s := range sources(t) {
		if !s.builds(tags, true) && !s.builds(tags, false) {
			t.Errorf("%s: add %s to build-tags in .golangci.yml", s.path, s.constraint)
		}
	}
}
