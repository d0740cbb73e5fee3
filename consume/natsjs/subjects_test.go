package natsjs

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

func TestWhatATransformStores(t *testing.T) {
	for _, c := range []struct {
		source, destination, filter string
		stored                      bool
		advised                     string // empty: the filter is not refused
	}{
		{"a.>", "part.{{partition(4)}}.>", "part.3.>", true, ""},
		{"a.>", "part.{{partition(4)}}.>", "part.*.order", true, ""},
		{"a.>", "part.{{partition(4)}}.>", ">", true, ""},
		{"a.>", "part.{{partition(4)}}.>", "part.4.>", false, ""},
		{"a.>", "part.{{partition(4)}}.>", "part.03.>", false, ""},
		{"a.>", "part.{{partition(4)}}.>", "part.0", false, ""},
		{"a.>", "part.{{partition(4)}}.>", "a.order", false, "part.0.> to part.3.>"},
		{"a.>", "a.{{ Partition(2) }}.>", "a.order.>", false, "a.0.> to a.1.>"},
		{"a.>", "a.{{ Partition(2) }}.>", "a.1.>", true, ""},
		{"a.audit.>", "audit.>", "a.>", false, "audit.>"},
		{"a.audit.>", "audit.>", "a.order", false, ""},
		{"", "b.>", "a.order", false, "b.>"},
		{"a.*", "b.$1.{{partition(3,1)}}", "b.order.2", true, ""},
		{"a.*", "b.{{wildcard(1)}}", "a.*", false, "b.*"},
		{"a.*", "b.{{split(1,-)}}.end", "b.x.y.end", true, ""},
		{"a.*", "b.{{split(1,-)}}.end", "a.x-y", false, "b.>"},
	} {
		cfg := &jetstream.StreamConfig{SubjectTransform: &jetstream.SubjectTransformConfig{Source: c.source, Destination: c.destination}}
		if got := transformsTo(cfg, c.filter); got != c.stored {
			t.Errorf("%+v: got stored %v", c, got)
		}
		err := checkTransform(cfg, c.filter)
		if (err != nil) != (c.advised != "") || err != nil && !strings.Contains(fmt.Sprint(err), " as "+c.advised+";") {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
