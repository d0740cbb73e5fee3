package hint

import (
	"regexp"
	"strings"

	"github.com/walferry/walferry/internal/lib/quote"
)

// Target is the deployment that advice is about. Messages name a command in backquotes, without --config and --database, because most
// code knows neither. Whoever shows a message completes it with a Target.
//
// A command that has --config already is left alone. So advice for another deployment must have that flag, as in
// `walferry drop --config ITS_FILE`.
type Target struct {
	File     string // "" if a command finds the configuration without --config
	Database string // "" if the configuration has only one, or if the advice is about all
}

var (
	// quotedCommand matches a command in backquotes. An argument that quote.Word has quoted may contain one.
	quotedCommand = regexp.MustCompile("`walferry\\s[a-z](?:[^`'\\\\\n]|\\\\.|'[^'\n]*')*`")
	// readsNoFile and takesWholeFile match the commands that get neither flag, and those that have no --database.
	readsNoFile    = regexp.MustCompile(`^walferry (config new|config from-debezium|version|help|completion)( |$)|^walferry (config|dlq|checkpoint)$`)
	takesWholeFile = regexp.MustCompile(`^walferry (run|healthcheck|config validate)( |$)`)
)

// Text completes each command that text has in backquotes.
func (t Target) Text(text string) string {
	return quotedCommand.ReplaceAllStringFunc(text, func(quoted string) string {
		return "`" + t.Command(quoted[1:len(quoted)-1]) + "`"
	})
}

// Command adds the flags that a command line needs. It does not change the commands of other programs.
func (t Target) Command(line string) string {
	const config, database = " --config ", " --database "
	if !strings.HasPrefix(line, "walferry ") || readsNoFile.MatchString(line) || strings.Contains(line, config) {
		return line
	}
	completed, rest, hasDatabase := strings.Cut(line, database)
	if t.File != "" {
		completed += config + quote.Word(t.File)
	}
	switch {
	case hasDatabase:
		completed += database + rest
	case t.Database != "" && !takesWholeFile.MatchString(line):
		completed += database + quote.Word(t.Database)
	}
	return completed
}
