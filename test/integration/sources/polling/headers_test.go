package polling

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestHeadersAsOtherRelaysStoreThem(t *testing.T) {
	t.Parallel()
	const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	const debezium = "debezium: {topic.prefix: shop}"
	for name, test := range map[string]struct{ kind, keys, meta, trace, want string }{
		"empty text":                    {"text", "", "", "traceparent=" + parent, parent},
		"empty array":                   {"jsonb", "", "[]", "null", ""},
		"bare traceparent":              {"text", "", "{}", parent, parent},
		"traceparent as a JSON string":  {"jsonb", "", "{}", `"` + parent + `"`, parent},
		"malformed traceparent":         {"text", "", "{}", parent + "0", ""},
		"traceparent among the headers": {"text", "", `{"traceparent": "first"}`, parent, "first"},
		"Debezium with properties":      {"text", debezium, "{}", "traceparent=" + parent, parent},
		"Debezium keeps its bytes":      {"text", debezium, "{}", parent, ""},
	} {
		for _, source := range []string{"source: poll", "slot: $NAME, publication: p"} {
			t.Run(name+"/"+source, func(t *testing.T) {
				t.Parallel()
				s := site.New(t)
				s.Configure(fmt.Sprintf(`
databases: [{name: $NAME, dsn: '$DSN', %s, outbox: [{table: outbox, columns: {headers: meta, tracecontext: trace}, %s}]}]
sink: {file: '-'}`, source, test.keys))
				s.Do(0, "init")
				s.Exec(fmt.Sprintf("ALTER TABLE outbox DROP meta, DROP trace, ADD meta %s, ADD trace %[1]s", test.kind))
				s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload, meta, trace) VALUES ('order', 'k', 'placed', '1', $1, $2)",
					test.meta, test.trace)
				p := s.Run()
				p.AwaitOutput(`"topic":"outbox.event.order"`)
				p.Stop()
				var record struct{ Headers map[string]string }
				if err := json.Unmarshal([]byte(p.Stdout()), &record); err != nil || record.Headers["traceparent"] != test.want {
					t.Errorf("got the record %q, want one with the traceparent %q", p.Stdout(), test.want)
				}
			})
		}
	}
}
