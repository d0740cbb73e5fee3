package setup

import (
	"io"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/creack/pty"
)

var (
	// invisible matches a line of progress, which is erased again, and other control sequences.
	invisible = regexp.MustCompile(`\x1b\[\?7l.*?\x1b\[\?7h|\x1b\[[0-9;]*[mK]|\r`)
	// unbreakable matches a line that is only a command or an event.
	unbreakable = regexp.MustCompile("^ +(walferry .*|`walferry [^`]*`|(shell|psql)  .*)$|^\\S+Z \\S+@\\d+ id=")
	// incidental matches what depends on the machine, the build or the moment, in a text that is masked already.
	incidental = regexp.MustCompile(`# on \S+|version[ =]\S+|configuration [0-9a-f]{8}|\d{8}_\d{6}_\w+|[\d.]+ (Ki|Mi)?B of WAL|last event (now|\d+ \w+ ago)| audit .*`)
)

// onScreen runs a command in a terminal, and returns what a person sees. No word and no command may be broken.
func (r *reader) onScreen(columns int, command string) (string, error) {
	cmd := r.shell(command)
	screen, err := pty.StartWithSize(cmd, &pty.Winsize{Cols: uint16(columns), Rows: 24})
	r.check(err)
	defer screen.Close()
	raw, _ := io.ReadAll(screen) // it ends with an error when the command has closed the terminal
	shown := invisible.ReplaceAllString(string(raw), "")
	for line := range strings.SplitSeq(shown, "\n") {
		overflows := utf8.RuneCountInString(line) > columns && !unbreakable.MatchString(line)
		breaksCommand := strings.Count(line, "`")%2 != 0
		if overflows || breaksCommand {
			r.Errorf("%s: this line does not suit %d columns: %s", command, columns, line)
		}
	}
	return shown, cmd.Wait()
}

// expectOnScreen requires all words of want, and no others. The lines may be broken elsewhere.
func (r *reader) expectOnScreen(columns int, command, want string) {
	words := func(text string) string {
		text = strings.Replace(text, "all earlier events are shown; waiting for new ones", "", 1) // the test may be faster than the bridge
		return incidental.ReplaceAllString(masked(strings.Join(strings.Fields(text), " ")), "#")
	}
	sameWords := func(want, output string) bool { return words(want) == words(output) }
	r.compare(command, want, sameWords, func() (string, error) { return r.onScreen(columns, command) })
}
