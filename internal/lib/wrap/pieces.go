package wrap

import (
	"regexp"
	"strings"
)

const (
	backquoted   = "`(?:[^`'\\\\]|\\\\.|'[^']*')*`" // an argument in single quotes may contain a backquote
	doubleQuoted = `"(?:[^"\\]|\\.)*"`
	singleQuoted = `\B'[^']*'\B` // not an apostrophe

	// A verb alone may be prose, as in "needs SELECT on the table".
	startOfSQL = `(ALTER|CREATE|DROP|REINDEX|COMMIT|ROLLBACK|INSERT|DELETE) [A-Z]{2}|(GRANT|REVOKE|VACUUM|ANALYZE|BEGIN;) |` +
		`UPDATE .* SET |SELECT ([\w.]+\(|.* (FROM|WHERE) )`
	startOfShell = `kafka-[a-z-]+\.sh |rabbitmq(ctl|admin|-[a-z]+) |aws s[qn]s |nats (stream|kv|consumer) |walferry( [a-z-]+){1,2} --`
	startOfHBA   = `host(ssl)? \S+ \S+ \S+ (scram-sha-256|md5|trust)`
)

var (
	// word includes the spaces before it.
	word = regexp.MustCompile(` *(?:` + backquoted + `|` + doubleQuoted + `|` + singleQuoted + `|[^ ])+`)

	startOfCommand = regexp.MustCompile(`^ *\(?(` + startOfSQL + `|` + startOfShell + `|` + startOfHBA + `)`)
	// endOfCommand matches from the last character of a command on.
	endOfCommand = regexp.MustCompile(`^(\. |[,;] (and|or|then) |; [A-Z][a-z])`)
	// commandRow matches an indented line that is only a command, which may follow the name of the program that takes it.
	commandRow = regexp.MustCompile(`^ +((psql|shell)  |walferry )`)
)

// pieces splits text where it may be broken. Each piece begins with the spaces before it.
func pieces(text string) (all []string) {
	var inCommand, inComment bool
	for _, at := range word.FindAllStringIndex(text, -1) {
		next := text[at[0]:at[1]]
		if inCommand {
			all[len(all)-1] += next
		} else {
			all = append(all, next)
			inCommand = startOfCommand.MatchString(text[at[0]:])
		}
		inComment = inComment || inCommand && strings.TrimSpace(next) == "--" // a break would end the comment
		if !inComment && endOfCommand.MatchString(text[at[1]-1:]) {
			inCommand = false
		}
	}
	return all
}
