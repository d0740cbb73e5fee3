package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/examples/shop"
)

// checkTraces checks that each message about an order has the trace ID that the customer has sent. It prints one trace.
func (r *run) checkTraces(ctx context.Context) error {
	strays, err := r.count(ctx, `SELECT type, count(*) FROM outbox WHERE aggregateid LIKE 'order-%'
		AND substr(traceparent, 4, 32) IS DISTINCT FROM lpad(to_hex(split_part(aggregateid, '-', 2)::int + 1), 32, '0') GROUP BY 1`, senders()...)
	if err != nil {
		return err
	}
	if len(strays) > 0 {
		return fmt.Errorf("these messages are not in the trace of their purchase: %v", strays)
	}
	type span struct {
		Name, Service string
		SpanContext   struct{ TraceID string }
		Status        struct{ Code string }
		StartTime     time.Time
	}
	var spans []span
	for _, name := range shop.Names() {
		exported, err := os.ReadFile(filepath.Join(r.dir, name+".out"))
		if err != nil {
			return err
		}
		for line := range bytes.Lines(exported) {
			s := span{Service: name}
			// A kill can leave an incomplete line. The span of a skipped message keeps the name "process TOPIC".
			if json.Unmarshal(line, &s) == nil && s.SpanContext.TraceID == fmt.Sprintf("%032x", 1) && s.Status.Code != "Error" && !strings.HasPrefix(s.Name, "process ") {
				spans = append(spans, s)
			}
		}
	}
	slices.SortFunc(spans, func(a, b span) int { return a.StartTime.Compare(b.StartTime) })
	r.say("each purchase is one trace; the successful spans of the first:")
	for _, s := range spans {
		r.say("  %6d ms  %-9s  %s", s.StartTime.Sub(spans[0].StartTime).Milliseconds(), s.Service, s.Name)
	}
	return nil
}
