package poll

import "testing"

func TestOnlyTheOwnRenewalMayEndUnnoticed(t *testing.T) {
	const own = 20
	for _, c := range []struct {
		why, before, now string
		want             bool
	}{
		{"nothing has happened", "20:20:", "20:20:", false},
		{"the renewal has ended", "20:20:", "21:21:", false},
		{"another one is still running", "17:20:17", "17:21:17", false},
		{"another one has begun, and may hold a lock", "19:19:", "19:21:19", true},
		{"a later one has ended", "20:20:", "22:22:", true},
		{"an earlier one has ended", "19:19:", "21:21:", true},
		{"a running one has ended", "17:20:17,18", "17:20:17", true},
		{"a crash has taken IDs back", "30:30:", "25:25:", true},
		{"there was no look before", "", "20:20:", true},
	} {
		if got := differ(c.before, c.now, own); got != c.want {
			t.Errorf("%s: got %t", c.why, got)
		}
	}
}
