package main

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// plan returns the jobs of all parts, in the order of the file.
func plan(root string, parts []part, sources []source) ([]job, error) {
	var jobs []job
	for _, p := range parts {
		for _, r := range p.Runs {
			ofRun, err := jobsOf(root, p, r, sources)
			if err != nil {
				return nil, fmt.Errorf("part %s: %w", p.Name, err)
			}
			jobs = append(jobs, ofRun...)
		}
	}
	leaveOutNamedTests(jobs)
	jobs = slices.DeleteFunc(jobs, func(j job) bool { return j.takesTheRest() && !j.hasWork(sources) })
	numberNamesakes(jobs)
	return jobs, nil
}

// jobsOf returns the jobs of one run.
func jobsOf(root string, p part, r run, sources []source) ([]job, error) {
	if r.Make != "" {
		return []job{{run: r, part: p, name: "make " + r.Make, dir: "."}}, nil
	}
	if r.Tests != "" {
		r.Run = exactly(strings.Fields(r.Tests))
	}
	var jobs []job
	for _, word := range strings.Fields(r.In) {
		pattern, recursive := strings.CutSuffix(word, "/...")
		dirs, err := fs.Glob(os.DirFS(root), pattern)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", word, err)
		}
		before := len(jobs)
		for _, dir := range dirs {
			j := job{run: r, part: p, name: strings.TrimPrefix(dir, groups), dir: dir}
			if recursive {
				j.name += "/..."
			}
			j.packages, err = foldersWithTests(root, dir, recursive, strings.Fields(r.Except))
			if err != nil {
				return nil, err
			}
			if j.hasWork(sources) {
				jobs = append(jobs, j)
			}
		}
		if len(jobs) == before {
			return nil, fmt.Errorf("%s has no tests for this run", word)
		}
	}
	return jobs, nil
}

// exactly returns patterns of `go test -run` for the names of tests or subtests.
func exactly(names []string) string {
	var patterns []string
	for _, name := range names {
		patterns = append(patterns, "^"+strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^")+"$")
	}
	return strings.Join(patterns, " ")
}

// foldersWithTests returns those that have tests among top and, if recursive, the folders of its module below it.
func foldersWithTests(root, top string, recursive bool, except []string) ([]string, error) {
	var folders []string
	files := os.DirFS(root)
	err := fs.WalkDir(files, top, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if slices.Contains(except, name) {
			return fs.SkipDir
		}
		if entry.IsDir() && name != top {
			_, err := fs.Stat(files, path.Join(name, "go.mod"))
			isModule := err == nil
			if !recursive || isModule || hiddenFromGo(entry.Name()) {
				return fs.SkipDir
			}
		}
		if folder := path.Dir(name); strings.HasSuffix(name, "_test.go") && !slices.Contains(folders, folder) {
			folders = append(folders, folder)
		}
		return nil
	})
	return folders, err
}

func hiddenFromGo(folder string) bool { return strings.HasPrefix(folder, ".") || folder == "testdata" }

// takesTheRest reports whether the job runs those tests of its folder that no other job names.
func (j job) takesTheRest() bool {
	return j.part.Level == "regression" && j.Make == "" && j.Run == ""
}

// wholeTests returns the tests that the job names, and runs completely for each push.
func (j job) wholeTests() []string {
	changesThem := j.Flags != "" || j.Env != "" || j.Skip != ""
	if changesThem || j.part.Level == "long" {
		return nil
	}
	isSubtest := func(name string) bool { return strings.Contains(name, "/") }
	return slices.DeleteFunc(strings.Fields(j.Tests), isSubtest)
}

// leaveOutNamedTests keeps a regression part from repeating what another job runs.
func leaveOutNamedTests(jobs []job) {
	named := map[string][]string{}
	for _, j := range jobs {
		named[j.dir] = append(named[j.dir], j.wholeTests()...)
	}
	for i, j := range jobs {
		if j.takesTheRest() {
			jobs[i].Skip = strings.TrimSpace(j.Skip + " " + exactly(named[j.dir]))
		}
	}
}

// numberNamesakes tells apart the jobs of a part that test the same folder.
func numberNamesakes(jobs []job) {
	seen := map[string]int{}
	for i, j := range jobs {
		seen[j.title()]++
		if n := seen[j.title()]; n > 1 {
			jobs[i].name += fmt.Sprintf(" (%d)", n)
		}
	}
}
