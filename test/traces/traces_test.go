package traces_test

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/collector/pdata/ptrace"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// secret is in each key and payload, and in the headers for the collector.
const secret = "hunter2"

// shop returns a site whose table outbox has the column trace, and whose commands send spans to addr.
func shop(t *testing.T, addr, sources string) *site.Site { return furnish(site.New(t), addr, sources) }

func furnish(s *site.Site, addr, sources string) *site.Site {
	t := s.T
	s.Exec(`CREATE TABLE outbox (id text PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text, payload json, trace text)`)
	s.Configure("databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: $NAME, " + sources + "}]\n" +
		"kafka: {brokers: '" + strings.Join(site.Kafka(t), ",") + "', dead_letter_topic: $NAME.dead}\ncheckpoint: {topic: $NAME.checkpoints}")
	s.Env = []string{"OTEL_EXPORTER_OTLP_ENDPOINT=http://" + addr, "OTEL_BSP_SCHEDULE_DELAY=50", "OTEL_EXPORTER_OTLP_HEADERS=api-key=" + secret + "%3D"}
	t.Cleanup(func() {
		if strings.Contains(s.Said(), secret) {
			t.Errorf("walferry has printed a secret:\n%s", s.Said())
		}
	})
	return s
}

const plain = "outbox: [{table: outbox, topic: '$NAME.{aggregatetype}', headers: {traceparent: trace}, on_poison: dead_letter}]"

func insert(s *site.Site, id int, kind, trace string) {
	s.T.Helper()
	s.Exec(`INSERT INTO outbox VALUES ($1, $2, $3::text, 'Placed', to_json($3::text), nullif($4, ''))`, fmt.Sprint("e", id), kind, secret, trace)
}

func has(t *testing.T, got, want map[string]any) {
	t.Helper()
	for key, value := range want {
		if got[key] != value {
			t.Errorf("%s: got %v, want %v", key, got[key], value)
		}
	}
}

func TestWaitAndSendAreInTheWritersTrace(t *testing.T) {
	t.Parallel()
	addr := servers.HeldAddr(t)
	c, s := collect(t, addr, nil), shop(t, addr, plain)
	s.Env = append(s.Env, "OTEL_SERVICE_NAME=ferry", "OTEL_RESOURCE_ATTRIBUTES=service.name=other,team=a%2Cb,broken=%FF", "OTEL_EXPORTER_OTLP_COMPRESSION=gzip")
	s.Do(0, "init")
	before := time.Now()
	insert(s, 1, "order", traceparent(1))
	after := time.Now()
	insert(s, 2, "order", strings.TrimSuffix(traceparent(2), "1")+"0")
	insert(s, 3, "order", "")
	insert(s, 4, "no such topic", traceparent(4))
	p := s.Run()
	spans := c.await("run", 1, 2)
	wait, send := spans[0], spans[1]
	if wait.Name() != "wait in outbox" || wait.Kind() != ptrace.SpanKindInternal || send.Name() != "send "+s.Name+".order" || send.Kind() != ptrace.SpanKindProducer {
		t.Errorf("got %s (%s) and %s (%s), want the wait and the send", wait.Name(), wait.Kind(), send.Name(), send.Kind())
	}
	if at := wait.StartTimestamp().AsTime(); at.Before(before) || at.After(after) {
		t.Errorf("the wait begins at %v, want the commit between %v and %v", at, before, after)
	}
	if wait.EndTimestamp() != send.StartTimestamp() || wait.EndTimestamp().AsTime().Before(after) || send.EndTimestamp() <= send.StartTimestamp() {
		t.Errorf("got a wait until %v, and a send from %v to %v", wait.EndTimestamp(), send.StartTimestamp(), send.EndTimestamp())
	}
	for _, span := range spans {
		if span.ParentSpanID().String() != writerSpan || span.Status().Code() != ptrace.StatusCodeUnset || wait.SpanID() == send.SpanID() {
			t.Errorf("%s: got ID %s, parent %s and status %s", span.Name(), span.SpanID(), span.ParentSpanID(), span.Status().Code())
		}
		has(t, span.attributes, map[string]any{"messaging.message.id": "e1", "walferry.database": s.Name, "walferry.table": "public.outbox"})
	}
	has(t, send.attributes, map[string]any{"messaging.system": "kafka", "messaging.destination.name": s.Name + ".order", "error.type": nil})
	has(t, send.resource, map[string]any{"service.name": "ferry", "team": "a,b", "broken": "\uFFFD"})
	if got := send.request.Get("api-key"); len(got) != 1 || got[0] != secret+"=" {
		t.Errorf("header api-key: got %q", got)
	}
	if dead := c.await("run", 4, 2)[1]; dead.Status().Code() != ptrace.StatusCodeError || dead.attributes["error.type"] != "unroutable" {
		t.Errorf("a dead letter: got status %s and %v", dead.Status().Code(), dead.attributes)
	}
	p.Stop()
	if all := c.received(); strings.Count(all, `"spanId"`) != 4 || strings.Contains(all, secret) {
		t.Errorf("got %s, want four spans without key and payload", all)
	}
}

func TestEachWayToCarryATrace(t *testing.T) {
	t.Parallel()
	decoy := `"also": "` + traceparent(9) + `", `
	for name, c := range map[string]struct{ options, value, state string }{
		"header in upper case": {"topic: $NAME, headers: {TraceParent: trace}", "%s", ""},
		"JSON":                 {"topic: $NAME, columns: {tracecontext: trace}", `{` + decoy + `"traceparent": "%s", "tracestate": "shop=1"}`, "shop=1"},
		"properties":           {"topic: $NAME, columns: {tracecontext: trace}", "#now\ntraceparent=%s\ntracestate=shop\\=1\n", "shop=1"},
		"headers":              {"topic: $NAME, columns: {headers: trace}, format: cloudevents_structured", `{` + decoy + `"traceparent": "%s"}`, ""},
		"Debezium":             {"debezium: {topic.prefix: a, route.topic.replacement: $NAME, table.fields.additional.placement: 'trace:header:traceparent'}", "%s", ""},
		"message":              {"", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr, sources := servers.HeldAddr(t), "outbox: [{table: outbox, "+c.options+"}]"
			if c.options == "" {
				sources = "outbox: [{table: outbox, topic: $NAME}], messages: [{prefix: shop, topic: $NAME, headers: {traceparent: traceparent}}]"
			}
			collector, s := collect(t, addr, nil), shop(t, addr, sources)
			s.Do(0, "init")
			p := s.Run()
			if c.options == "" {
				s.Exec(`SELECT pg_logical_emit_message(true, 'shop',
					json_build_object('id', 'e1', 'aggregatetype', 'order', 'aggregateid', '1', 'payload', '{}'::json, 'traceparent', $1::text)::text)`, traceparent(1))
			} else {
				insert(s, 1, "order", fmt.Sprintf(c.value, traceparent(1)))
			}
			send := collector.await("run", 1, 2)[1]
			p.Stop()
			if send.Name() != "send "+s.Name || send.TraceState().AsRaw() != c.state || len(collector.of("run", 9)) > 0 {
				t.Errorf("got %s", collector.received())
			}
		})
	}
}

// The commands end long before their first batch is due.
func TestCommandsSendTheirSpansBeforeTheyEnd(t *testing.T) {
	t.Parallel()
	addr := servers.HeldAddr(t)
	c, s := collect(t, addr, nil), site.On(t, site.Postgres(t, servers.PostgresOptions{})) // it needs several slots
	furnish(s, addr, "retain: {max_age: 1h}, "+strings.Replace(plain, "on_poison", "allowed_topics: ['*.order'], on_poison", 1))
	s.Env = append(s.Env, "OTEL_BSP_SCHEDULE_DELAY=1000000")
	insert(s, 1, "order", traceparent(1))
	s.Do(0, "init --backfill")
	c.await("init", 1, 1)
	s.Do(0, "checkpoint save start")
	insert(s, 2, "order", traceparent(2))
	insert(s, 3, "invoice", traceparent(3))
	s.Do(0, "run --until-lsn "+s.Query("SELECT pg_current_wal_lsn()"))
	c.await("run", 2, 2)

	text, err := os.ReadFile(s.Path)
	s.Check(err)
	s.Configure(strings.Replace(string(text), "'*.order'", "'*'", 1))
	s.Do(0, "dlq retry")
	has(t, c.await("dlq retry", 3, 2)[1].attributes, map[string]any{"messaging.destination.name": s.Name + ".invoice", "error.type": nil})

	s.Do(0, "replay --from start --dry-run")
	s.Start("replay", "--from", "start", "--topic-prefix", "again.").Exit(0)
	has(t, c.await("replay", 2, 1)[0].attributes, map[string]any{"messaging.destination.name": "again." + s.Name + ".order"})

	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
	insert(s, 4, "order", traceparent(4))
	s.Do(0, "recover")
	c.await("recover", 4, 1)
}

func TestSettingsThatChooseNoSpan(t *testing.T) {
	t.Parallel()
	addr := servers.HeldAddr(t)
	c, s := collect(t, addr, nil), shop(t, addr, plain)
	s.Do(0, "init")
	env := s.Env
	for i, variable := range []string{"OTEL_SDK_DISABLED=true", "OTEL_TRACES_EXPORTER=none", "OTEL_TRACES_SAMPLER=always_off", "OTEL_TRACES_SAMPLER=always_on"} {
		s.Env = append(env, variable)
		insert(s, i, "order", traceparent(i))
		s.Do(0, "run --until-lsn "+s.Query("SELECT pg_current_wal_lsn()"))
	}
	c.await("run", 3, 2)
	if strings.Count(c.received(), `"spanId"`) != 2 {
		t.Errorf("got %s, want only the spans of the last run", c.received())
	}
	s.Env = append(env, "OTEL_EXPORTER_OTLP_PROTOCOL=grpc")
	s.Do(0, "run --until-lsn "+s.Query("SELECT pg_current_wal_lsn()"), "traces are off", "OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")
	s.Do(78, "config validate", "http/protobuf")
	s.Do(0, "checkpoint show")
}

func TestACollectorThatComesLateGetsTheSpans(t *testing.T) {
	t.Parallel()
	addr := servers.HeldAddr(t)
	s := shop(t, addr, plain)
	s.Do(0, "init")
	p := s.Run()
	insert(s, 1, "order", traceparent(1))
	s.CaughtUp()
	p.AwaitOutput("the collector does not take spans")
	collect(t, addr, nil).await("run", 1, 2)
	p.Stop()
}

// The collector accepts connections and never answers, and walferry would wait for an answer far longer than the test waits for walferry.
func TestASilentCollectorDelaysNeitherEventsNorTheEnd(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	s := shop(t, silent.Addr().String(), plain)
	s.Env = append(s.Env, "OTEL_EXPORTER_OTLP_TIMEOUT=1000000")
	s.Do(0, "init")
	p := s.Run()
	s.Exec(`INSERT INTO outbox SELECT n, 'order', n, 'Placed', '{}', $1 FROM generate_series(1, 20000) n`, traceparent(1))
	s.CaughtUp()
	p.Stop()
	if !strings.Contains(p.Output(), `"dropped_spans"`) {
		t.Error("the log does not say that spans were dropped")
	}
}

func TestTLS(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(nil) // for its certificate, which is valid for 127.0.0.1
	server.Close()
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	file, addr := filepath.Join(t.TempDir(), "both.pem"), servers.HeldAddr(t)
	s := shop(t, addr, plain)
	s.Check(err)
	s.Check(os.WriteFile(file, append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600))
	c := collect(t, addr, map[string]any{"cert_file": file, "key_file": file})
	s.Env = append(s.Env, "OTEL_EXPORTER_OTLP_ENDPOINT=https://"+addr)
	s.Do(0, "init")
	insert(s, 1, "order", traceparent(1))
	p := s.Run()
	p.AwaitOutput("unknown authority")
	p.Stop()
	s.Env = append(s.Env, "OTEL_EXPORTER_OTLP_CERTIFICATE="+file)
	insert(s, 2, "order", traceparent(2))
	s.Run()
	c.await("run", 2, 2)
}

func TestOtherSourcesAndDestinations(t *testing.T) {
	t.Parallel()
	const table = "outbox: [{table: outbox, topic: $NAME.order, headers: {traceparent: trace}}]"
	check := func(t *testing.T, system string, spans int, configuration string) {
		addr := servers.HeldAddr(t)
		c, s := collect(t, addr, nil), shop(t, addr, table)
		s.Configure(configuration)
		s.Do(0, "init")
		s.Run().AwaitState("streaming")
		insert(s, 1, "order", traceparent(1))
		has(t, c.await("run", 1, spans)[spans-1].attributes, map[string]any{"messaging.system": system, "messaging.destination.name": s.Name + ".order", "error.type": nil})
	}
	const slot = "databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: $NAME, " + table + "}]\n"
	kafka := "kafka: {brokers: '" + strings.Join(site.Kafka(t), ",") + "', dead_letter_topic: $NAME.dead}\ncheckpoint: {topic: $NAME.checkpoints}\n"
	t.Run("exactly once", func(t *testing.T) { check(t, "kafka", 2, slot+kafka+"delivery: exactly_once") })
	t.Run("polling", func(t *testing.T) {
		check(t, "kafka", 1, "databases: [{name: $NAME, dsn: '$DSN', source: poll, "+strings.Replace(table, "headers:", "progress: {by: delete}, headers:", 1)+"}]\n"+kafka)
	})
	t.Run("NATS", func(t *testing.T) {
		nats, err := servers.NATS(t.Context(), servers.NATSOptions{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = nats.Close() })
		check(t, "nats", 2, slot+"sink: {nats: {url: '"+nats.URL()+"'}}")
	})
}
