package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// reference matches ${NAME}, ${NAME:-default}, a malformed reference, and $${, which stands for a literal ${. Braces in a default come in
// pairs, as in a topic.
var reference = regexp.MustCompile(`\$\$\{|\$\{([A-Za-z_][A-Za-z0-9_]*(:-([^{}]|\{[^{}]*\})*)?\})?`)

// expand replaces each ${NAME} in text with the value of that environment variable, and each $${ with ${. ${NAME:-default} gives the default if
// the variable is empty or not set. Values are not expanded recursively. Errors quote only the variable's name, because text may hold a secret.
func expand(text string, env func(string) (string, bool)) (expanded string, err error) {
	expanded = reference.ReplaceAllStringFunc(text, func(match string) string {
		if match == "$${" {
			return "${"
		}
		name, fallback, hasFallback := strings.Cut(strings.TrimSuffix(match[2:], "}"), ":-")
		value, ok := env(name)
		switch {
		case err != nil: // keep the first error
		case name == "" || strings.Contains(fallback, "${"):
			err = errors.New("has a malformed reference: write ${NAME} or ${NAME:-default} for an environment variable, $${ for a literal ${")
		case hasFallback && value == "":
			return fallback
		case !ok:
			err = fmt.Errorf("needs the environment variable %s, which is not set", name)
		}
		return value
	})
	return expanded, err
}
