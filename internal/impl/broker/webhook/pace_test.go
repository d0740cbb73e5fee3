package webhook

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestWhichEventIsGivenUp(t *testing.T) {
	// Each step takes a second: ok is an accepted request, and a500 is that status for the event a. The bound is two seconds.
	for steps, want := range map[string]bool{
		"a500 ok a500 a500 a500":                        true,
		"a404 ok a404 a404 a404":                        true,
		"a500 b500 c500 ok a500 b500 c500 a500":         true,
		"a500 ok a500 b500 c500 d500 ok a500":           true,
		"a500 ok a500 a500":                             false,
		"ok a500 a500 a500 a500 a500":                   false, // nothing has passed since
		"a500 a500 a500 a500 ok a500":                   false, // an outage has just ended
		"a500 ok a500 b502 c502 d502 a502":              false, // one has begun
		"a500 ok a500 a503 a500 a500 a500":              false,
		"a401 ok a401 a401 a401 a429 ok a429 a429 a429": false,
	} {
		p, now := pace{most: 4, limit: 4}, time.Now()
		var records [4]record
		for step := range strings.FieldsSeq(steps) {
			now = now.Add(time.Second)
			if status, err := strconv.Atoi(step[1:]); err == nil {
				p.fail(&records[step[0]-'a'], answerOf(status, nil, nil), now, now)
			} else {
				p.pass(now)
			}
		}
		if got := p.overdue(&records[0], 2*time.Second, now); got != want || p.overdue(&records[0], 0, now) {
			t.Errorf("%s: got %t, want %t, and false without a bound", steps, got, want)
		}
	}
}

func TestOverloadHalvesTheRequestsOnceInARound(t *testing.T) {
	p, now := pace{most: 8, limit: 8}, time.Now()
	for _, want := range []int{4, 2, 1, 1} {
		began := now
		now = now.Add(time.Second)
		for range 8 {
			p.slow(answerOf(http.StatusBadGateway, nil, nil), began, now)
		}
		if p.limit != want || !p.resume.After(now) {
			t.Errorf("got %+v, want a pause and the limit %d", p, want)
		}
	}
	for range 20 {
		p.pass(now.Add(time.Second))
	}
	if p.limit != 8 {
		t.Errorf("got the limit %d after the overload, want 8", p.limit)
	}
}

func TestOnly2xxIsDelivered(t *testing.T) {
	for status := 100; status < 1000; status++ {
		got := answerOf(status, nil, nil).meaning
		if (got == accepted) != (200 <= status && status <= 299) || (got == refused) != slices.Contains([]int{400, 413, 415, 422, 431}, status) {
			t.Errorf("status %d has the meaning %d", status, got)
		}
	}
}
