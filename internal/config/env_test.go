package config

import (
	"strings"
	"testing"
)

func someVariables(name string) (string, bool) {
	value, ok := map[string]string{"SET": "${value}", "EMPTY": ""}[name]
	return value, ok
}

func TestDefaultsOfVariables(t *testing.T) {
	for text, want := range map[string]string{
		"${SET:-other}":                  "${value}",
		"${EMPTY:-other}":                "other",
		"${EMPTY}":                       "",
		"a${UNSET:-}b":                   "ab",
		"${UNSET:-h:1}${UNSET:-:-2}":     "h:1:-2",
		"${UNSET:-events.{type}}.{kind}": "events.{type}.{kind}",
		"$${UNSET:-x}":                   "${UNSET:-x}",
	} {
		if got, err := expand(text, someVariables); got != want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"${UNSET:-hunter2", "${UNSET-hunter2}", "${:-hunter2}", "${UNSET:-hunter2${SET}}", "${UNSET:-hunter2{}"} {
		if _, err := expand(text, someVariables); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want an error without the default", text, err)
		}
	}
}

// Any text can be written so that it stands for itself.
func FuzzExpand(f *testing.F) {
	f.Add("${UNSET:-a{b}}$${SET}${")
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = expand(text, someVariables) // it must not panic
		if got, err := expand(strings.ReplaceAll(text, "${", "$${"), someVariables); got != text || err != nil {
			t.Errorf("got %q, %v, want %q", got, err, text)
		}
	})
}
