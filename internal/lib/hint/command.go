package hint

import "regexp"

// subcommands are those of walferry. A test of the command line keeps the list complete.
const subcommands = "audit|checkpoint|completion|config|dlq|doctor|drop|find|healthcheck|help|idle|init|pause|poison|prune|reconcile|recover|" +
	"reload|repair|replay|resume|route|run|settle|shadow|status|switch-to-wal|tail|version"

var (
	startOfCommand = regexp.MustCompile(`^walferry (` + subcommands + `)( |$)|^kafka-[a-z-]+\.sh --`)
	quotedWord     = regexp.MustCompile(`\\.|'[^']*'`)
	punctuation    = regexp.MustCompile("[,;:.] |`")
)

// IsCommand reports whether a line of advice can be pasted into a shell. A sentence may begin with the name of a program too.
func IsCommand(line string) bool {
	return startOfCommand.MatchString(line) && !punctuation.MatchString(quotedWord.ReplaceAllString(line, "x"))
}
