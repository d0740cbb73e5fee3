package fromdebezium

import (
	"fmt"
	"regexp"
	"strings"
)

// workerPrefix begins the variables that images of Kafka Connect turn into properties.
const workerPrefix = "CONNECT_"

var (
	assignment   = regexp.MustCompile(`^[ \t]*(?:export[ \t]+|declare -x )?([A-Z_][A-Z0-9_]*)[ \t]*=[ \t]*`)
	quotedValue  = regexp.MustCompile(`^(?:'([^']*)'|"((?s:[^"\\]|\\.)*)")[ \t]*(?:#.*)?(?:\n|$)`)
	shellEscape  = regexp.MustCompile("\\\\([\"\\\\`])|\\\\\n")
	reference    = regexp.MustCompile(`^\$([A-Z_][A-Z0-9_]*)$|\$\(([A-Z_][A-Z0-9_]*)\)`)
	serverName   = regexp.MustCompile(`^(_[A-Z0-9]+_)?DEBEZIUM_`) // a profile may come first
	anyVariable  = regexp.MustCompile(`^[A-Z_][A-Z0-9_]*$`)
	afterComment = regexp.MustCompile(`[ \t]+#[ \t].*`)
)

// cutVariables takes the lines that set variables out of text. They are as in a file for Docker, Compose or a shell, or as `env` prints them.
func cutVariables(text string) (variables map[string]string, rest string, err error) {
	var others strings.Builder
	variables = map[string]string{}
	for left, continued := text, false; left != ""; {
		line, next, _ := strings.Cut(left, "\n")
		head := assignment.FindStringSubmatch(line)
		if head == nil || continued {
			comment := !continued && strings.IndexAny(strings.TrimSpace(line), "#!") == 0
			continued = !comment && (len(line)-len(strings.TrimRight(line, `\`)))%2 == 1
			others.WriteString(line + "\n")
			left = next
			continue
		}
		name, value := head[1], line[len(head[0]):]
		if strings.IndexAny(value, `'"`) != 0 {
			variables[name], left = withBraces(strings.TrimSpace(afterComment.ReplaceAllString(value, ""))), next
			continue
		}
		quoted := quotedValue.FindStringSubmatch(left[len(head[0]):])
		if quoted == nil {
			return nil, "", fmt.Errorf("line %d: a value that begins with a quote must end with it", 1+strings.Count(text[:len(text)-len(left)], "\n"))
		}
		variables[name] = quoted[1] + strings.ReplaceAll(withBraces(shellEscape.ReplaceAllString(quoted[2], "$1")), `\$`, "$")
		left = left[len(head[0])+len(quoted[0]):]
	}
	return variables, others.String(), nil
}

// withBraces makes placeholders of Kubernetes' $(NAME), and of a value that is just $NAME. Inside a value, that may be part of a password.
func withBraces(value string) string { return reference.ReplaceAllString(value, "$${$1$2}") }

func dotted(variable string) string { return strings.ToLower(strings.ReplaceAll(variable, "_", ".")) }

// overridden ends the key of a converter's class that Debezium's image ignores.
const overridden = ".overridden"
