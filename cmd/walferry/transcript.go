package main

import (
	"cmp"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/database"
)

// outcome is the JSON of a command that changes something and has nothing to count.
type outcome struct {
	Database string   `json:"database"`
	OK       bool     `json:"ok"`
	Messages []string `json:"messages"`
}

// transcript collects an outcome for each database.
type transcript struct {
	out *jsonOutput[[]*outcome]
	all []*outcome
}

// runWithTranscript adds --json to cmd, and makes it call run. The outcomes are also printed if that fails.
func runWithTranscript(cmd *command, run func(t *transcript, args []string) error) {
	t := &transcript{out: jsonFlag[[]*outcome](cmd)}
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		err := run(t, args)
		if t.all == nil {
			return err
		}
		return cmp.Or(err, t.out.print(t.all))
	}
}

func (t *transcript) of(database string) *outcome {
	if i := slices.IndexFunc(t.all, func(o *outcome) bool { return o.Database == database }); i >= 0 {
		return t.all[i]
	}
	t.all = append(t.all, &outcome{Database: database, Messages: []string{}})
	return t.all[len(t.all)-1]
}

// say returns a function that prints and keeps a line about a database.
func (t *transcript) say(database string) func(string) {
	return t.keep(database, sayTo(textOut(t.out.cmd), database))
}

// keep returns a function that keeps a line, and passes it on to say.
func (t *transcript) keep(database string, say func(string)) func(string) {
	return func(line string) {
		o := t.of(database)
		o.Messages = append(o.Messages, line)
		say(line)
	}
}

// reporter is like briefly, but keeps all lines for --json.
func (t *transcript) reporter(name string) database.Reporter {
	brief := briefly(sayTo(textOut(t.out.cmd), name))
	return database.Reporter{Detail: t.keep(name, brief.Detail), Granted: t.keep(name, brief.Granted)}
}

// briefly leaves out the details of a report, and says one line for all permissions.
func briefly(say func(string)) database.Reporter {
	sayGranted := sync.OnceFunc(func() { say("granted permissions to walferry's role (see docs/reference/permissions.md)") })
	return database.Reporter{Detail: omit, Granted: func(string) { sayGranted() }}
}

// end notes whether the command has succeeded for a database, and returns err.
func (t *transcript) end(database string, err error) error {
	t.of(database).OK = err == nil
	return err
}

// notes holds back details and caveats until the result is printed. It is safe for concurrent use.
type notes struct {
	mu   sync.Mutex
	held []note
	say  func(string)
}

// note is a line, and the function that prints it.
type note struct {
	line string
	say  func(string)
}

// omit takes the place of a function that prints a line.
func omit(string) {}

// maxNotes limits the lines that are held back, because there may be one for each topic. Further ones are printed at once.
const maxNotes = 1000

func (n *notes) add(line string) { n.hold(note{line, n.say}) }

// addFor returns a function like add, whose lines go to say.
func (n *notes) addFor(say func(string)) func(string) {
	return func(line string) { n.hold(note{line, say}) }
}

func (n *notes) hold(next note) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.held) == maxNotes {
		next.say(next.line)
		return
	}
	n.held = append(n.held, next)
}

// flush prints the lines, and returns them.
func (n *notes) flush() (lines []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, held := range n.held {
		held.say(held.line)
		lines = append(lines, held.line)
	}
	return lines
}
