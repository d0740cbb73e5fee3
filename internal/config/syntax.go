package config

import (
	"errors"
	"regexp"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/token"
)

// syntaxError reports a YAML syntax error. It strips the source excerpt and any quoted input from the parser's message,
// because both may hold a secret.
func (d *document) syntaxError(err error, data []byte) {
	at, message := node{line: 1, column: 1}, "the parser gave up"
	if syntax, ok := errors.AsType[*yaml.SyntaxError](err); ok {
		message, _, _ = strings.Cut(syntax.Message, "\"")
		at = positionOf(syntax.Token)
		if t := syntax.Token; t != nil && (beginsReference(t) || beginsReference(t.Next)) {
			d.errorAt(at, "not valid YAML: %s", quoteReference)
			return
		}
	}
	lines := strings.Split(string(data), "\n")
	if key, above, found := overIndented(lines, at.line); found {
		d.errorAt(key, "not valid YAML: this key is indented further than that on line %d: align the two, or add the key's section", above.line)
		return
	}
	message = strings.TrimRight(message, " :")
	if 0 < at.line && at.line <= len(lines) && needsQuotes(lines[at.line-1]) {
		message += "; if this value is a text, put it in quotes"
	}
	d.errorAt(at, "not valid YAML: %s", message)
}

const quoteReference = `inside {} or [], put quotes around a value that has a variable, as in "${NAME}"`

// beginsReference reports whether t is the brace of ${NAME}, which YAML has taken for the start of a mapping.
func beginsReference(t *token.Token) bool {
	return t != nil && t.Type == token.MappingStartType && t.Prev != nil && strings.HasSuffix(t.Prev.Value, "$")
}

// lineWithKey matches the indentation of a key, and the first character of its value if that is a text on the same line.
var lineWithKey = regexp.MustCompile(`^([ -]*)\w+:(?: +([\w"'$/.])| |$)`)

// overIndented finds a key that is indented below a key with a text, as after a comment has lost its # but not its space. It returns both
// keys. The parser blames either line.
func overIndented(lines []string, blamed int) (key, above node, found bool) {
	aboveHasText := false
	for i, line := range lines {
		match := lineWithKey.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		above = key
		key = node{line: i + 1, column: len(match[1]) + 1}
		isBlamed := blamed == key.line || blamed == above.line
		if isBlamed && aboveHasText && key.column > above.column {
			return key, above, true
		}
		aboveHasText = match[2] != ""
	}
	return node{}, node{}, false
}
