package tracing

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"testing"
)

const sampled, unsampled = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-02"

// idle returns a Tracer that exports nothing.
func idle(t testing.TB, variables ...string) *Tracer {
	s, err := settingsOf(append(variables, nowhere)...)
	if err != nil {
		t.Fatal(err)
	}
	return &Tracer{settings: s}
}

func TestSamplers(t *testing.T) {
	for name, want := range map[string][2]bool{
		"": {true, false}, "parentbased_always_off": {true, false}, "parentbased_traceidratio": {true, false},
		"always_on": {true, true}, "always_off": {false, false}, "traceidratio": {true, true},
	} {
		tracer := idle(t, "OTEL_TRACES_SAMPLER="+name)
		if got := [2]bool{tracer.Begin([]byte(sampled), nil, Event{}) != nil, tracer.Begin([]byte(unsampled), nil, Event{}) != nil}; got != want {
			t.Errorf("sampler %q takes a sampled and an unsampled trace: got %v, want %v", name, got, want)
		}
	}
}

func TestRatio(t *testing.T) {
	tracer, random, n := idle(t, "OTEL_TRACES_SAMPLER=traceidratio", "OTEL_TRACES_SAMPLER_ARG=0.01"), rand.New(rand.NewPCG(1, 2)), 0
	for range 100_000 {
		if tracer.MaySample(fmt.Appendf(nil, "00-%016x%016x-b7ad6b7169203331-01", random.Uint64(), random.Uint64())) {
			n++
		}
	}
	if n < 900 || n > 1100 {
		t.Errorf("got %d of 100000, want about 1000", n)
	}
}

func FuzzTraceparent(f *testing.F) {
	for _, text := range []string{
		sampled, unsampled, `{"a-b": "` + unsampled + `", "traceparent": "` + sampled + `"}`, "-" + sampled, sampled[1:], sampled[:54], "ff" + sampled[2:],
		"00-00000000000000000000000000000000-b7ad6b7169203331-01", "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01", "00-0AF" + sampled[6:],
	} {
		f.Add([]byte(text))
	}
	tracer := idle(f)
	form := regexp.MustCompile(`[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f][13579bdf]`)
	invalid := regexp.MustCompile(`^ff|-0{32}-|-0{16}-`)
	f.Fuzz(func(t *testing.T, text []byte) {
		if form.Match(text) && !tracer.MaySample(text) {
			t.Errorf("MaySample(%q): got false, want true", text)
		}
		got := tracer.Begin(text, nil, Event{}) != nil
		if want := form.Match(text) && !invalid.Match(text); len(text) <= parentSize && got != want {
			t.Errorf("Begin(%q): got a span %t, want %t", text, got, want)
		}
	})
}
