package main

import (
	"go/build/constraint"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// source is a Go file of any module.
type source struct {
	path       string          // from the root of the repository
	constraint constraint.Expr // nil: none
	tests      []string        // its tests, fuzz targets, benchmarks and examples
}

var (
	buildLine    = regexp.MustCompile(`(?m)^//go:build .*`)
	testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Benchmark|Example)\w*)\((?:\w+ \*testing\.[TFB])?\)`)
)

func readSources(root string) ([]source, error) {
	var all []source
	files := os.DirFS(root)
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && name != "." && hiddenFromGo(entry.Name()) {
			return fs.SkipDir
		}
		if entry.IsDir() || !strings.HasSuffix(name, ".go") { // the licences of a release have a folder nats.go
			return nil
		}
		text, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		s, err := parseSource(name, string(text))
		all = append(all, s)
		return err
	})
	return all, err
}

func parseSource(name, text string) (s source, err error) {
	s.path = name
	if strings.HasSuffix(name, "_test.go") {
		for _, match := range testFunction.FindAllStringSubmatch(text, -1) {
			s.tests = append(s.tests, match[1])
		}
	}
	head, _, _ := strings.Cut("\n"+text, "\npackage ")
	if line := buildLine.FindString(head); line != "" {
		s.constraint, err = constraint.Parse(line)
	}
	return s, err
}

// builds reports whether the file is compiled with these tags. The operating system is one of them.
func (s source) builds(tags ...string) bool {
	return s.constraint == nil || s.constraint.Eval(func(tag string) bool { return slices.Contains(tags, tag) })
}

// testsIn returns those tests of a file that the job runs on Linux.
func (j job) testsIn(s source) []string {
	tags := append(strings.Fields(j.Tags), "linux")
	if !slices.Contains(j.packages, path.Dir(s.path)) || !s.builds(tags...) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.tests), func(test string) bool { return !j.selects(test) })
}

func (j job) selects(test string) bool {
	if isBenchmark := strings.HasPrefix(test, "Benchmark"); isBenchmark || j.Bench != "" {
		return isBenchmark && matchesAny(j.Bench, test)
	}
	chosen := j.Run == "" || matchesAny(j.Run, test)
	skipsWhole := func(pattern string) bool { return !strings.Contains(pattern, "/") && matchesAny(pattern, test) }
	return chosen && !slices.ContainsFunc(strings.Fields(j.Skip), skipsWhole)
}

// matchesAny reports whether one of the patterns matches a top-level test. What follows a slash chooses subtests.
func matchesAny(patterns, test string) bool {
	return slices.ContainsFunc(strings.Fields(patterns), func(pattern string) bool {
		top, _, _ := strings.Cut(pattern, "/")
		matches, _ := regexp.MatchString(top, test) // a bad pattern matches nothing, which the callers report
		return matches
	})
}

// narrow returns the jobs with only those of their tests that match a pattern of `go test -run`. It leaves out packages without one.
func narrow(jobs []job, sources []source, pattern string) []job {
	subtests := ""
	if i := strings.Index(pattern, "/"); i >= 0 {
		subtests = pattern[i:]
	}
	var left []job
	for _, j := range jobs {
		var patterns, packages []string
		for _, s := range sources {
			for _, test := range j.testsIn(s) {
				if matchesAny(pattern, test) {
					patterns = append(patterns, "^"+test+"$"+subtests)
					packages = append(packages, path.Dir(s.path))
				}
			}
		}
		if len(patterns) == 0 {
			continue
		}
		slices.Sort(packages)
		j.packages = slices.Compact(packages)
		j.Tests = ""
		if j.Bench != "" {
			j.Bench = strings.Join(patterns, " ")
		} else {
			j.Run = strings.Join(patterns, " ")
		}
		left = append(left, j)
	}
	return left
}
