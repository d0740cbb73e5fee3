package rabbitmq

import "testing"

func TestMatches(t *testing.T) {
	for _, c := range []struct {
		binding, key string
		want         bool
	}{
		{"a.b", "a.b", true},
		{"a.b", "a.b.c", false},
		{"a.*", "a.b", true},
		{"a.*", "a", false},
		{"a.*", "a.b.c", false},
		{"a.*.c", "a..c", true},
		{"a.#", "a", true},
		{"a.#", "a.b.c", true},
		{"a.#", "ab", false},
		{"#.c", "a.c.c", true},
		{"a.#.*.d", "a.d", false},
		{"a.#.*.d", "a.b.c.d", true},
		{"a.b*", "a.bc", false},
		{"a.b", "a.#", false},
		{"#", "", true},
		{"*", "", false},
	} {
		if got := matches(c.binding, c.key); got != c.want {
			t.Errorf("matches(%q, %q) = %v", c.binding, c.key, got)
		}
	}
}
