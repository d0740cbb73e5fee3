package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// runner runs parts, one after another.
type runner struct {
	root    string
	out     io.Writer
	only    string // a pattern of `go test -run`; "": all tests
	flags   string // for each `go test`
	jobs    int    // 0: the part's own number
	verbose bool
}

// runParts runs all parts, also after a failure, and prints the total. An error means that tests could not be started.
func (r runner) runParts(ctx context.Context, parts []part) (passed bool, err error) {
	var total tally
	for _, p := range parts {
		result, err := r.runPart(ctx, p)
		if err != nil {
			return false, err
		}
		total.add(result)
	}
	if total.passed == 0 && len(total.failed) == 0 {
		return false, fmt.Errorf("no test matches %q", r.only)
	}
	for _, name := range total.failed {
		_, _ = fmt.Fprintln(r.out, "failed:", name)
	}
	_, err = fmt.Fprintln(r.out, total)
	return len(total.failed) == 0, err
}

func (r runner) runPart(ctx context.Context, p part) (tally, error) {
	began := time.Now()
	jobs, err := r.chosenJobs(p)
	if err != nil || len(jobs) == 0 {
		return tally{}, err
	}
	if err := r.install(ctx, p.Needs); err != nil {
		return tally{}, err
	}
	logFile, err := r.createLog(p)
	if err != nil {
		return tally{}, err
	}
	defer logFile.Close() //nolint:errcheck // the results do not depend on it

	out := outputs{screen: r.out, file: logFile, verbose: r.verbose || p.Verbose}
	results := make([]tally, len(jobs))
	var group errgroup.Group
	group.SetLimit(cmp.Or(r.jobs, p.Jobs, 1))
	for i, j := range jobs {
		group.Go(func() error {
			results[i] = r.runJob(ctx, j, out)
			return ctx.Err()
		})
	}
	if err := group.Wait(); err != nil {
		return tally{}, err
	}

	var total tally
	for _, result := range results {
		total.add(result)
	}
	_, _ = fmt.Fprintf(r.out, "part %s took %s; its whole output is in %s\n", p.Name, time.Since(began).Round(time.Second), logFile.Name())
	return total, nil
}

func (r runner) chosenJobs(p part) ([]job, error) {
	jobs, err := jobsOf(r.root, p)
	if err != nil || r.only == "" {
		return jobs, err
	}
	sources, err := readSources(r.root)
	return narrow(jobs, sources, r.only), err
}

func (r runner) install(ctx context.Context, targets []string) error {
	if len(targets) == 0 {
		return nil
	}
	cmd := makeCommand(ctx, targets)
	cmd.Dir = r.root
	cmd.Stdout = r.out
	cmd.Stderr = r.out
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("make %s: %w", strings.Join(targets, " "), err)
	}
	return nil
}

func (r runner) createLog(p part) (*os.File, error) {
	dir := filepath.Join(r.root, ".cache", "logs")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	return os.Create(filepath.Join(dir, p.Name+".log"))
}

func (r runner) runJob(ctx context.Context, j job, out outputs) tally {
	if ctx.Err() != nil {
		return tally{}
	}
	cmd := exec.CommandContext(ctx, "go", append(j.arguments(r.root), strings.Fields(r.flags)...)...)
	if j.Make != "" {
		cmd = makeCommand(ctx, strings.Fields(j.Make))
	}
	report := newReport(j, out)
	cmd.Dir = filepath.Join(r.root, j.dir)
	cmd.Env = append(cmd.Environ(), j.environment(r.root)...)
	cmd.Stdout = report
	cmd.Stderr = report
	return report.finish(cmd.Run())
}

func makeCommand(ctx context.Context, args []string) *exec.Cmd {
	return exec.CommandContext(ctx, "make", append([]string{"--silent", "--no-print-directory"}, args...)...)
}
