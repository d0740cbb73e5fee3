package main

import "testing"

func TestOnlyARepeatedCauseIsLeftOut(t *testing.T) {
	const (
		refused = "127.0.0.1:5432 (db): dial tcp 127.0.0.1:5432: connect: connection refused"
		other   = "[::1]:5432 (db): dial tcp [::1]:5432: connect: connection refused"
		hint    = " (hint: start the server, or correct the address in dsn)"
	)
	for name, test := range map[string]struct{ earlier, text, want string }{
		"the same error":     {"shop: unknown: " + refused, refused, seeAbove},
		"another step":       {"read: " + refused + hint, "write: " + refused + hint, "write: " + seeAbove},
		"another server":     {refused, other, other},
		"another hint":       {refused, refused + hint, seeAbove + hint},
		"only the same hint": {"no route" + hint, "timeout" + hint, "timeout" + hint},
	} {
		shown := shownErrors{test.earlier}
		if got := shown.once(test.text); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
