package wrap

import (
	"slices"
	"strings"
	"testing"
)

func TestLayout(t *testing.T) {
	for text, want := range map[string]string{
		"exactly twenty chars\n":                 "exactly twenty chars\n",
		"shop: one two three four\nnext\n":       "shop: one two three\n  four\nnext\n",
		"  why  one two three four\n":            "  why  one two three\n       four\n",
		"  why  run `walferry repair`\n":         "  why  run\n  `walferry repair`\n",
		"\x1b[31mERR\x1b[0m größe größe four\n":  "\x1b[31mERR\x1b[0m größe größe four\n",
		"it's needs SELECT on Postgres' table\n": "it's needs SELECT on\n  Postgres' table\n",
		"DROP TABLE a, and then start again\n":   "DROP TABLE a, and\n  then start again\n",
		"a question without an end? [y/n] ":      "a question without an end? [y/n] ",
		"    shell  any program with flags\n":    "    shell  any program with flags\n",
		"    walferry dlq add the-id more\n":     "    walferry dlq add the-id more\n",
	} {
		if got := Text(text, 20); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAHintGetsItsOwnLine(t *testing.T) {
	for text, want := range map[string]string{
		"it failed (hint: SELECT f(1);)\n":        "it failed\n  hint: SELECT f(1);\n",
		"  warning  a gap (hint: SELECT f(1);)\n": "  warning  a gap\n           hint: SELECT f(1);\n",
		"it failed (hint: wait) (see --help)\n":   "it failed (hint: wait) (see --help)\n",
	} {
		if got := Text(text, 40); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestCommandsStayWhole(t *testing.T) {
	for _, command := range []string{
		"`walferry run --config 'a ` b  c.yaml' --recover`",
		"walferry dlq add --config 'a. b' 0/1",
		`"a name"."with spaces"`,
		`GRANT USAGE ON SCHEMA "a. b" TO r; GRANT SELECT, DELETE ON t TO r;`,
		"SELECT pg_drop_replication_slot('s'); -- if nobody needs it. Then run it again",
		"SELECT status, count(*) FROM t GROUP BY 1;",
		"ALTER SYSTEM SET synchronous_standby_names = 'a, or b'",
		"kafka-transactions.sh --bootstrap-server h:1 find-hanging --topic t",
	} {
		text := "to correct walferry's problem, type " + command + ". Then start it again\n"
		for width := 1; width < len(text); width++ {
			got := Text(text, width)
			if !strings.Contains(got, command) || !slices.Equal(strings.Fields(got), strings.Fields(text)) {
				t.Fatalf("at %d columns: got %q, want all words, and %q on one line", width, got, command)
			}
		}
	}
}
