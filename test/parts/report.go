package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

const module = "github.com/walferry/walferry"

// tally counts top-level tests. A package or a job that fails without a failed test counts as one.
type tally struct {
	passed int
	failed []string // their names
}

func (t *tally) add(other tally) {
	t.passed += other.passed
	t.failed = append(t.failed, other.failed...)
}

func (t tally) String() string { return fmt.Sprintf("%d passed, %d failed", t.passed, len(t.failed)) }

func (t tally) verdict() string {
	if len(t.failed) > 0 {
		return "FAIL"
	}
	return "ok"
}

// outputs are the places to which a job writes. Each text takes one call of Write, so those of parallel jobs do not mix.
type outputs struct {
	screen  io.Writer // gets the results, and the output of what has failed
	file    io.Writer // gets all output
	verbose bool      // the screen gets all output too
}

// event is a line of `go test -json`; see `go doc test2json`.
type event struct {
	Action  string
	Package string  // "" for the output of the compiler
	Test    string  // "" for the package itself
	Elapsed float64 // seconds
	Output  string
}

// report reads the output of one job. If the job has several packages, it prints a line for each.
type report struct {
	job     job
	out     outputs
	awaited []string // the names in the job's `tests` that have not begun

	partial  []byte                      // the start of a line
	loose    strings.Builder             // output that belongs to no package: that of the compiler, of go itself, or of make
	packages map[string]*packageProgress // those that run
	total    tally                       // of the packages that have ended
}

// packageProgress is a package whose tests run.
type packageProgress struct {
	tally
	output map[string]*strings.Builder // of each top-level test that has not ended, and under "" that of the package itself
}

func newReport(j job, out outputs) *report {
	return &report{job: j, out: out, awaited: strings.Fields(j.Tests), packages: map[string]*packageProgress{}}
}

// Write takes the output of the process.
func (r *report) Write(data []byte) (int, error) {
	r.partial = append(r.partial, data...)
	for {
		line, rest, complete := bytes.Cut(r.partial, []byte("\n"))
		if !complete {
			return len(data), nil
		}
		r.partial = rest
		var e event
		if json.Unmarshal(line, &e) != nil || e.Action == "" {
			e = event{Output: string(line) + "\n"}
		}
		r.take(e)
	}
}

func (r *report) take(e event) {
	r.record(e.Output)
	if e.Package == "" {
		r.loose.WriteString(e.Output)
		return
	}
	name := strings.TrimPrefix(e.Package, module+"/")
	p := r.packages[name]
	if p == nil {
		p = &packageProgress{output: map[string]*strings.Builder{}}
		r.packages[name] = p
	}
	test, _, isSubtest := strings.Cut(e.Test, "/")
	ended := e.Action == "pass" || e.Action == "fail"
	switch {
	case e.Action == "run":
		r.awaited = slices.DeleteFunc(r.awaited, func(name string) bool { return name == e.Test })
	case e.Output != "":
		p.keep(test, e.Output)
	case !ended || isSubtest:
	case test != "":
		r.endTest(name, p, e)
	default:
		r.endPackage(name, p, e)
	}
}

// record writes output to the file and, if that is wanted, to the screen.
func (r *report) record(output string) {
	_, _ = io.WriteString(r.out.file, output)
	if r.out.verbose {
		_, _ = io.WriteString(r.out.screen, output)
	}
}

// keep notes output for the case that its test fails. It leaves out the lines that only tell how subtests go on or have passed.
func (p *packageProgress) keep(test, output string) {
	line := strings.TrimSpace(output)
	if strings.HasPrefix(line, "=== ") || strings.HasPrefix(line, "--- PASS: ") {
		return
	}
	if p.output[test] == nil {
		p.output[test] = &strings.Builder{}
	}
	p.output[test].WriteString(output)
}

func (r *report) endTest(name string, p *packageProgress, e event) {
	if e.Action == "pass" {
		p.passed++
	} else {
		p.failed = append(p.failed, name+" "+e.Test)
		r.explain(p.output[e.Test])
	}
	delete(p.output, e.Test)
}

func (r *report) endPackage(name string, p *packageProgress, e event) {
	if e.Action == "fail" {
		// After a panic or a timeout, the cause is in the output of a test that has not ended.
		for _, test := range slices.Sorted(maps.Keys(p.output)) {
			r.explain(p.output[test])
		}
		if len(p.failed) == 0 {
			p.failed = []string{name}
		}
	} else if r.job.Bench != "" {
		p.passed++ // benchmarks do not report that they have passed
	}
	if len(r.job.packages) > 1 {
		_, _ = fmt.Fprintf(r.out.screen, "%-4s    %-44s %5.0f s  %11s  %s\n", p.verdict(), name, e.Elapsed, "", p.tally)
	}
	r.total.add(p.tally)
	delete(r.packages, name)
}

// finish takes the result of the process, and returns that of the job.
func (r *report) finish(err error) tally {
	r.take(event{Output: string(r.partial)})
	switch {
	case err != nil && len(r.total.failed) > 0:
		r.explain(&r.loose)
	case err != nil:
		r.explain(&r.loose)
		r.total.failed = []string{fmt.Sprintf("%s (%v)", r.job.name, err)}
	case r.job.Make != "":
		r.total.passed++
	default:
		for _, name := range r.awaited {
			r.total.failed = append(r.total.failed, fmt.Sprintf("%s has no test %s", r.job.name, name))
		}
	}
	return r.total
}

// explain prints the output of something that has failed, unless the screen has it already.
func (r *report) explain(output *strings.Builder) {
	if output != nil && !r.out.verbose {
		_, _ = io.WriteString(r.out.screen, output.String())
	}
}
