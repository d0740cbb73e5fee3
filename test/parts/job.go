package main

import (
	"slices"
	"strings"
)

// groups is the folder of the tests with servers. The names of jobs leave it out.
const groups = "test/integration/"

// job is one process: make, or `go test` in one module.
type job struct {
	run
	part     part
	name     string   // its folder, or the call of make
	dir      string   // the working directory, from the root of the repository
	packages []string // the folders that it tests, from the root of the repository
}

// title tells the job from all others.
func (j job) title() string { return j.part.Name + ": " + j.name }

// runsAlone reports whether other jobs would disturb what this one limits or measures.
func (j job) runsAlone() bool { return j.Alone || j.part.Verbose }

func (j job) hasWork(sources []source) bool {
	return slices.ContainsFunc(sources, func(s source) bool { return len(j.testsIn(s)) > 0 })
}

// arguments returns those of the go command. The flags of the tests come last, because go takes all that follows one of them for more of them.
func (j job) arguments(root string) []string {
	args := []string{"test", "-json", "-count=1", "-timeout=" + j.part.timeout()}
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
	return append(args, expand(j.part.Flags+" "+j.Flags, root)...)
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
