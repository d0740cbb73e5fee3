package route

import (
	"fmt"
	"strings"
	"testing"
)

const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

// traces maps values of the column to their headers. In both, # stands for parent.
var traces = map[string]string{
	`{"Traceparent": "#", "TRACESTATE": "a=b"}`:                           "[{traceparent #} {tracestate a=b}]",
	`{"Traceparent": ["#"], "Baggage": ["a=b", "c=d"]}`:                   "[{baggage a=b,c=d} {traceparent #}]",
	`{"traceparent": "junk", "TraceParent": " # "}`:                       "[{traceparent #}]",
	`{"Baggage": "a=upper", "baggage": "a=lower"}`:                        "[{baggage a=lower}]",
	"TraceParent = #\r\nbaggage=a\\=b":                                    "[{traceparent #} {baggage a=b}]",
	"traceparent=01" + parent[2:] + "-more":                               "[{traceparent 01" + parent[2:] + "-more}]",
	`{"traceparent": ["#", "#"], "baggage": {"a": "="}}`:                  "[]",
	`{"traceparent": 1, "tracestate": "a=b\n c=d"}`:                       "[]",
	"traceparent=junk\ntracestate=\nbaggage=junk":                         "[]",
	"traceparent=#-more":                                                  "[]",
	"traceparent=ff" + parent[2:]:                                         "[]",
	"traceparent=" + strings.ToUpper(parent):                              "[]",
	"traceparent=00-00000000000000000000000000000000-b7ad6b7169203331-01": "[]",
	"traceparent=00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01": "[]",
}

func TestTraceHeadersInAnyCaseAndOnlyInTheirForm(t *testing.T) {
	for value, want := range traces {
		m, err := withRole(t, "tracecontext", strings.ReplaceAll(value, "#", parent))
		if got := strings.ReplaceAll(fmt.Sprintf("%s", m.Headers[1:]), parent, "#"); err != nil || got != want {
			t.Errorf("%s: got %s, %v, want %s", value, got, err, want)
		}
	}
}

func FuzzTrace(f *testing.F) {
	for value := range traces {
		f.Add(strings.ReplaceAll(value, "#", parent))
	}
	f.Fuzz(func(t *testing.T, value string) {
		m, err := withRole(t, "tracecontext", value)
		if err != nil || len(m.Headers) > 4 {
			t.Fatalf("got %s, %v", m.Headers, err)
		}
		for _, h := range m.Headers[1:] {
			if len(h.Value) == 0 || strings.ContainsAny(string(h.Value), "\r\n\x00") {
				t.Errorf("got %s: %q", h.Key, h.Value)
			}
		}
	})
}
