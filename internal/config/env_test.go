package config

import (
	"reflect"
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

func TestAnUnquotedVariableInBrackets(t *testing.T) {
	const before = "databases: [{name: a, dsn: host=localhost, slot: s, publication: p}]\nkafka:\n  "
	const login = "brokers: h:1\n  sasl: {mechanism: PLAIN, "
	env := func(string) (string, bool) { return "h:1", true }
	for _, section := range []string{
		login + "username: u, password: <${V}>}",
		login + "password: <${V}>, username: u}",
		login + "username: u,\n    password: <hunter2${V}x>\n    }",
		login + "username: <${V:-u}>, password: <${V}> }",
		"brokers: [<${V}>]",
		"brokers: [a:1, <${V}>, <${V:-b:2}>]",
		"{brokers: [<${V}>]}",
		"{brokers: <a:1,${V}>}",
		"{brokers: 'a:1', schema_registry: {url: <https://${V}/a>}}",
	} {
		with := func(quote string) (*Config, error) {
			return Parse("w.yaml", []byte(before+strings.NewReplacer("<", quote, ">", quote).Replace(section)+"\n"), env)
		}
		want, err := with(`"`)
		if err != nil {
			t.Fatalf("%s, with quotes: %v", section, err)
		}
		got, err := with("")
		accepted := err == nil && reflect.DeepEqual(got.Kafka, want.Kafka)
		advised := err != nil && strings.HasSuffix(err.Error(), quoteReference) && !strings.Contains(err.Error(), "hunter2")
		if !accepted && !advised {
			t.Errorf("%s: got %v, want the same as with quotes, or that advice", section, err)
		}
	}
}
