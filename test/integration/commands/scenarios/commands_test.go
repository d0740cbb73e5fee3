package scenarios

import (
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

var listed struct {
	once     sync.Once
	commands []string
	err      error
}

// commands returns each command in the help of the binary, such as "dlq list". Those that only group others are left out.
func commands(t *testing.T) []string {
	t.Helper()
	binary := site.Binary(t)
	listed.once.Do(func() { listed.commands, listed.err = commandsBelow(binary, "") })
	if listed.err != nil || len(listed.commands) < 30 {
		t.Fatalf("got the commands %q: %v", listed.commands, listed.err)
	}
	return listed.commands
}

var (
	subcommands = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*)  +[A-Z]`)
	onlyNamed   = regexp.MustCompile(`(?s)\nMore:\n(.*?)\n\n`)
	ownOption   = regexp.MustCompile(`(?m)^ +(-\w, )?--config `)
)

func commandsBelow(binary, command string) (all []string, err error) {
	child, err := site.Spawn(exec.Command(binary, append(strings.Fields(command), "--help")...), io.Discard)
	if err != nil {
		return nil, err
	}
	<-child.Done
	if !child.Cmd.ProcessState.Success() {
		return nil, fmt.Errorf("walferry %s --help: %s", command, child.Output())
	}
	help := []byte(child.Stdout())
	below := namesIn(child.Stdout())
	if below == nil || command == "completion" { // its subcommands are the names of shells
		return []string{command}, nil
	}
	if ownOption.Match(help) { // as replay, it is more than a group
		all = append(all, command)
	}
	for _, name := range below {
		more, err := commandsBelow(binary, strings.TrimSpace(command+" "+name))
		if err != nil {
			return nil, err
		}
		all = append(all, more...)
	}
	return all, nil
}

// namesIn returns the commands that a help lists, with a description or without one.
func namesIn(help string) (names []string) {
	for _, match := range subcommands.FindAllStringSubmatch(help, -1) {
		names = append(names, match[1])
	}
	if match := onlyNamed.FindStringSubmatch(help); match != nil {
		names = append(names, strings.Fields(strings.ReplaceAll(match[1], ",", ""))...)
	}
	return names
}
