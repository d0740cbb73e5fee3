package main

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// job is one process: make, or `go test` in one module.
type job struct {
	run
	name     string   // the word of In, or the call of make
	dir      string   // the working directory, from the root of the repository
	packages []string // the folders that it tests, from the root of the repository
}

// jobsOf returns the jobs of a part, in the order in which they start.
func jobsOf(root string, p part) ([]job, error) {
	var jobs []job
	for _, r := range p.Runs {
		if r.Make != "" {
			jobs = append(jobs, job{run: r, name: "make " + r.Make, dir: "."})
		}
		for _, word := range strings.Fields(r.In) {
			dir, recursive := strings.CutSuffix(word, "/...")
			packages, err := foldersWithTests(root, dir, recursive, strings.Fields(r.Except))
			if err != nil {
				return nil, fmt.Errorf("part %s: %w", p.Name, err)
			}
			if len(packages) == 0 {
				return nil, fmt.Errorf("part %s: %s has no tests", p.Name, word)
			}
			j := job{run: r, name: word, dir: dir, packages: packages}
			j.Flags = "-timeout " + p.timeout() + " " + p.Flags + " " + r.Flags
			jobs = append(jobs, j)
		}
	}
	return jobs, nil
}

// foldersWithTests returns those that have tests among top and, if recursive, the folders of its module below it.
func foldersWithTests(root, top string, recursive bool, except []string) ([]string, error) {
	var folders []string
	files := os.DirFS(root)
	err := fs.WalkDir(files, top, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && name != top {
			_, err := fs.Stat(files, path.Join(name, "go.mod"))
			isModule := err == nil
			leftOut := hiddenFromGo(entry.Name()) || slices.Contains(except, name)
			if !recursive || isModule || leftOut {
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

// arguments returns those of the go command. The flags of the tests come last, because go takes all that follows one of them for more of them.
func (j job) arguments(root string) []string {
	args := []string{"test", "-json", "-count=1"}
	if j.Race {
		// With the race detector in xz, unpacking each Postgres would take half a minute.
		args = append(args, "-race", "-gcflags=github.com/xi2/xz=-race=false")
	}
	if j.Tags != "" {
		args = append(args, "-tags="+strings.Join(strings.Fields(j.Tags), ","))
	}
	switch {
	case j.Bench != "":
		args = append(args, "-run=^$", "-bench="+anyOf(j.Bench))
	case j.Run != "":
		args = append(args, "-run="+anyOf(j.Run))
	}
	if j.Skip != "" {
		args = append(args, "-skip="+anyOf(j.Skip))
	}
	for _, folder := range j.packages {
		args = append(args, relative(j.dir, folder))
	}
	return append(args, expand(j.Flags, root)...)
}

// relative returns the pattern for a folder that is dir or below it.
func relative(dir, folder string) string {
	if dir == "." {
		return "./" + folder
	}
	return "." + strings.TrimPrefix(folder, dir)
}

// environment returns the variables that the job gets beside those of this process.
func (j job) environment(root string) []string {
	variables := expand(j.Env, root)
	if j.Race {
		variables = append(variables, "CGO_ENABLED=1")
	}
	return variables
}

// anyOf joins patterns for `go test`, which reads the slashes of each alternative separately.
func anyOf(patterns string) string { return strings.Join(strings.Fields(patterns), "|") }

// expand splits a text into words, and then replaces $ROOT, which may have blanks.
func expand(text, root string) []string {
	words := strings.Fields(text)
	for i, word := range words {
		words[i] = strings.ReplaceAll(word, "$ROOT", root)
	}
	return words
}
