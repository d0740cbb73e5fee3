package sender

import (
	"strings"
	"testing"
	"time"
)

// play runs steps that take a second each: ok is an accepted request. For the event a, a? is a failure, a! one that no event can have
// caused, and a- a refusal. It returns the events that were refused for their own fault.
func play(b *blame, records *[26]record, steps string) (now time.Time, atFault string) {
	now = time.Now()
	for step := range strings.FieldsSeq(steps) {
		now = now.Add(time.Second)
		a := attempt{began: now, ended: now}
		if step == "ok" {
			b.pass(a)
			continue
		}
		r := &records[step[0]-'a']
		b.begin(r)
		if step[1] == '-' && b.refuse(r) {
			atFault += step[:1]
		} else {
			b.fail(r, Outcome{General: step[1] == '!'}, a)
		}
	}
	return now, atFault
}

func TestWhichEventIsGivenUp(t *testing.T) {
	for steps, want := range map[string]bool{
		"a? ok a? a? a?":             true,
		"a? b? c? ok a? b? c? a?":    true,
		"a? ok a? b? c? d? ok a?":    true,
		"a? ok a? a?":                false,
		"ok a? a? a? a? a?":          false, // nothing has passed since
		"a? a? a? a? ok a?":          false, // an outage has just ended
		"a? ok a? b? c? d? a?":       false, // one has begun
		"a? ok a? a! a? a? a?":       false,
		"a! ok a! a! a! a! ok a! a!": false,
	} {
		var b blame
		var records [26]record
		now, _ := play(&b, &records, steps)
		if got := b.overdue(&records[0], 2*time.Second, now); got != want || b.overdue(&records[0], 0, now) {
			t.Errorf("%s: got %t, want %t, and false without a bound", steps, got, want)
		}
	}
}

func TestWhichRefusalIsBelieved(t *testing.T) {
	const run = "a- b- c- d- e- "
	for steps, want := range map[string]string{
		run + "f- g- f- g-": "abcde",
		run + "ok f-":       "abcdef",
		run + "f- g- ok h- i- j- k- l- m- f- g- m-": "abcdehijklfg",
		"z? ok " + run + "z- z-":                    "abcde", // the success was before its refusal
	} {
		if _, got := play(&blame{}, &[26]record{}, steps); got != want {
			t.Errorf("%s: got %s, want %s", steps, got, want)
		}
	}
}
