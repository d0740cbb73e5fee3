package targets

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// call is one `go test` that a target runs.
type call struct {
	dir              string   // absolute
	packages         []string // relative to dir
	tags             []string
	run, skip, bench string
}

// recorder stands in for the go command: it notes each `go test` on one line, and leaves the rest to Go.
const recorder = `#!/bin/sh
[ "$1" = test ] || exec go "$@"
shift
line=$(printf '%s\t' "$(pwd -P)" "$@")
printf '%s\n' "$line" >>"$0.log"
`

// callsOf returns what `make` with these arguments would test. The shell runs the lines of the recipes that have `go test`, so their loops,
// directories and quotes count as they do in earnest.
func callsOf(t *testing.T, args string) (calls []call) {
	t.Helper()
	dir := t.TempDir()
	fake := filepath.Join(dir, "go")
	if err := os.WriteFile(fake, []byte(recorder), 0o600); err != nil {
		t.Fatal(err)
	}
	goCommand := "sh " + fake
	recipes := shell(t, "make --dry-run --no-print-directory GO='"+goCommand+"' "+args)
	for line := range strings.Lines(strings.ReplaceAll(recipes, "\\\n", "")) {
		if strings.Contains(line, goCommand+" test") {
			shell(t, line)
		}
	}
	log, err := os.ReadFile(fake + ".log")
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(log)) {
		calls = append(calls, parseCall(strings.Split(strings.TrimSuffix(line, "\t\n"), "\t")))
	}
	return calls
}

// shell runs a command in the root of the repository, without the variables of the make that may have started this test.
func shell(t *testing.T, command string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", command)
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); name == "PATH" || name == "HOME" || strings.HasPrefix(name, "GO") || strings.HasPrefix(name, "XDG_") {
			cmd.Env = append(cmd.Env, variable)
		}
	}
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = root(t), &stderr
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command, err, &stderr)
	}
	return string(output)
}

// parseCall reads a directory and the arguments of `go test`.
func parseCall(words []string) call {
	c := call{dir: words[0]}
	for i := 1; i < len(words); i++ {
		switch word := words[i]; {
		case word == "-C":
			i++
			c.dir = filepath.Join(c.dir, words[i])
		case word == "-tags":
			i++
			c.tags = strings.Split(words[i], ",")
		case word == "-run":
			i++
			c.run, _, _ = strings.Cut(words[i], "/") // the rest chooses subtests
		case word == "-skip":
			i++
			c.skip = words[i]
		case word == "-bench":
			i++
			c.bench = words[i]
		case word == "." || strings.HasPrefix(word, "./"):
			c.packages = append(c.packages, word)
		case strings.HasPrefix(word, module):
			c.packages = append(c.packages, "."+strings.TrimPrefix(word, module))
		}
	}
	if len(c.packages) == 0 {
		c.packages = []string{"."}
	}
	return c
}
