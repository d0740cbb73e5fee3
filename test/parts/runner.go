package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

const logFolder = ".cache/logs"

// runner runs the jobs of all chosen parts in one queue.
type runner struct {
	root    string
	out     io.Writer
	make    string // the program
	only    string // a pattern of `go test -run`; "": all tests
	flags   string // for each `go test`
	jobs    int    // how many run at once
	verbose bool
	record  bool // write the times of the jobs that pass
}

// result is what a job has found, and what it has cost.
type result struct {
	tally
	job  job
	wall time.Duration
	cpu  time.Duration // with that of its servers
}

// runParts runs the chosen ones among all parts, also after a failure, and prints the total.
// An error means that tests could not be started.
func (r runner) runParts(ctx context.Context, all, chosen []part) (passed bool, err error) {
	began := time.Now()
	sources, err := readSources(r.root)
	if err != nil {
		return false, err
	}
	planned, err := plan(r.root, all, sources)
	if err != nil {
		return false, err
	}
	jobs := r.chosenJobs(planned, chosen, sources)
	if len(jobs) == 0 {
		return false, fmt.Errorf("no test matches %q", r.only)
	}
	known, err := readTimes(r.root)
	if err != nil {
		return false, err
	}
	if err := r.install(ctx, jobs); err != nil {
		return false, err
	}
	results, err := r.runQueue(ctx, jobs, known)
	if err != nil {
		return false, err
	}
	if r.record {
		if err := r.recordTimes(known, results, planned); err != nil {
			return false, err
		}
	}
	return r.summarize(results, time.Since(began))
}

func (r runner) chosenJobs(planned []job, chosen []part, sources []source) []job {
	var jobs []job
	for _, j := range planned {
		if slices.ContainsFunc(chosen, func(p part) bool { return p.Name == j.part.Name }) {
			jobs = append(jobs, j)
		}
	}
	if r.only == "" {
		return jobs
	}
	return narrow(jobs, sources, r.only)
}

// install makes what the parts of the jobs need.
func (r runner) install(ctx context.Context, jobs []job) error {
	var targets []string
	for _, j := range jobs {
		for _, target := range j.part.Needs {
			if !slices.Contains(targets, target) {
				targets = append(targets, target)
			}
		}
	}
	if len(targets) == 0 {
		return nil
	}
	cmd := r.makeCommand(ctx, targets)
	cmd.Dir = r.root
	cmd.Stdout = r.out
	cmd.Stderr = r.out
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("make %s: %w", strings.Join(targets, " "), err)
	}
	return nil
}

// runQueue runs the jobs that can share the machine, and then each of the others alone.
func (r runner) runQueue(ctx context.Context, jobs []job, known times) ([]result, error) {
	var together, alone []job
	for _, j := range jobs {
		if j.runsAlone() {
			alone = append(alone, j)
		} else {
			together = append(together, j)
		}
	}
	known.longestFirst(together)
	first, err := r.runAtOnce(ctx, r.jobs, together)
	if err != nil {
		return nil, err
	}
	last, err := r.runAtOnce(ctx, 1, alone)
	return append(first, last...), err
}

// runAtOnce starts the jobs in their order, and keeps at most limit of them running.
func (r runner) runAtOnce(ctx context.Context, limit int, jobs []job) ([]result, error) {
	results := make([]result, len(jobs))
	var group errgroup.Group
	group.SetLimit(limit)
	for i, j := range jobs {
		group.Go(func() (err error) {
			results[i], err = r.runJob(ctx, j)
			return err
		})
	}
	return results, group.Wait()
}

func (r runner) runJob(ctx context.Context, j job) (result, error) {
	if ctx.Err() != nil {
		return result{}, ctx.Err()
	}
	logFile, err := r.createLog(j)
	if err != nil {
		return result{}, err
	}
	defer logFile.Close() //nolint:errcheck // the results do not depend on it

	cmd := exec.CommandContext(ctx, "go", append(j.arguments(r.root), strings.Fields(r.flags)...)...)
	if j.Make != "" {
		cmd = r.makeCommand(ctx, strings.Fields(j.Make))
	}
	report := newReport(j, outputs{screen: r.out, file: logFile, verbose: r.verbose || j.part.Verbose})
	cmd.Dir = filepath.Join(r.root, j.dir)
	cmd.Env = append(cmd.Environ(), "GOTRACEBACK=system") // a crash then prints all goroutines, with the runtime's frames
	cmd.Env = append(cmd.Env, j.environment(r.root)...)
	cmd.Stdout = report
	cmd.Stderr = report

	began := time.Now()
	ended := result{job: j, tally: report.finish(cmd.Run())}
	ended.wall = time.Since(began)
	if len(ended.failed) > 0 {
		// A repeat would overwrite the log, and may not crash again.
		kept := strings.TrimSuffix(logFile.Name(), ".log") + began.Format(".failed-20060102-150405.log")
		if err := os.Rename(logFile.Name(), kept); err != nil {
			return ended, err
		}
	}
	if state := cmd.ProcessState; state != nil {
		ended.cpu = state.UserTime() + state.SystemTime()
	}
	_, _ = fmt.Fprintf(r.out, "%-4s  %-46s %5.0f s  CPU %5.0f s  %s\n",
		ended.verdict(), j.title(), ended.wall.Seconds(), ended.cpu.Seconds(), ended.tally)
	return ended, ctx.Err()
}

var notInAFileName = regexp.MustCompile(`\W+`)

func (r runner) createLog(j job) (*os.File, error) {
	dir := filepath.Join(r.root, logFolder)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	name := strings.Trim(notInAFileName.ReplaceAllString(j.title(), "-"), "-")
	return os.Create(filepath.Join(dir, name+".log"))
}

func (r runner) makeCommand(ctx context.Context, args []string) *exec.Cmd {
	return exec.CommandContext(ctx, r.make, append([]string{"--silent", "--no-print-directory"}, args...)...)
}

func (r runner) recordTimes(known times, results []result, planned []job) error {
	for _, ended := range results {
		if len(ended.failed) == 0 && !ended.job.runsAlone() {
			known[ended.job.title()] = int(ended.wall.Seconds())
		}
	}
	return known.write(r.root, planned)
}

func (r runner) summarize(results []result, wall time.Duration) (passed bool, err error) {
	var total tally
	var cpu time.Duration
	for _, ended := range results {
		total.add(ended.tally)
		cpu += ended.cpu
	}
	_, _ = fmt.Fprintf(r.out, "%s, CPU %s; the whole output is in %s\n", wall.Round(time.Second), cpu.Round(time.Second), logFolder)
	for _, name := range total.failed {
		_, _ = fmt.Fprintln(r.out, "failed:", name)
	}
	_, err = fmt.Fprintln(r.out, total)
	return total.passed > 0 && len(total.failed) == 0, err
}
