package sequences

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// Besides the rules of the model, a sequence fails if it cannot go on.
const (
	stuck   = "stuck"   // walferry hangs, crashes, or refuses what it must do
	harness = "harness" // the test's own work has failed
)

// A failure is the first violation of a rule, with what led to it.
type failure struct {
	model.Violation
	steps []step
	story []string
}

// A story is what has happened in one sequence, with the rules that it has broken.
type story struct {
	done     []step
	began    time.Time // the last of them
	lines    []string  // a heading, and one for each step
	failures []failure
	tally    map[string]int // what has happened how often, which shows that the steps do something
}

// begin opens the line of a step.
func (s *story) begin(next step) {
	if *verbose && len(s.done) > 0 {
		s.tell("[%s]", time.Since(s.began).Round(100*time.Millisecond))
	}
	s.began = time.Now()
	s.done = append(s.done, next)
	s.lines = append(s.lines, fmt.Sprintf("  %2d %s", next.index, next.verb))
}

// tell adds to the story of the current step.
func (s *story) tell(format string, args ...any) {
	s.lines[len(s.lines)-1] += " " + fmt.Sprintf(format, args...)
}

func (s *story) quote(output string) {
	if *verbose {
		s.tell("%s\n      ", strings.ReplaceAll("\n"+strings.TrimSpace(output), "\n", "\n       | "))
	}
}

func (s *story) broke(rule string) *failure {
	if i := slices.IndexFunc(s.failures, func(f failure) bool { return f.Rule == rule }); i >= 0 {
		return &s.failures[i]
	}
	return nil
}

func (s *story) violate(v model.Violation) {
	if s.broke(v.Rule) == nil {
		s.failures = append(s.failures, failure{v, slices.Clone(s.done), slices.Clone(s.lines)})
	}
}

// abortable runs f, which may end with abort as a test does with Fatal.
func abortable(f func()) {
	var group sync.WaitGroup
	group.Go(f)
	group.Wait()
}

func (s *story) abort(rule, format string, args ...any) {
	s.violate(model.Violation{Rule: rule, Text: fmt.Sprintf(format, args...)})
	runtime.Goexit()
}

func (s *story) check(err error) {
	if err != nil {
		_, file, line, _ := runtime.Caller(1)
		s.abort(harness, "%s:%d: %v", file, line, err)
	}
}

func (s *story) expect(r result, exits ...int) result {
	if !slices.Contains(exits, r.exit) {
		s.abort(stuck, "walferry %s: got exit code %d, want one of %v\n%s", r.name, r.exit, slices.Compact(exits), r.output)
	}
	return r
}
