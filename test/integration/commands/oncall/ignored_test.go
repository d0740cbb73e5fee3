package oncall

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// messageSite runs a bridge with more options for its database, and has it read messages that cause no alarm.
func messageSite(t *testing.T, options string) (*site.Site, *site.Process) {
	s, admin := site.New(t), servers.HeldAddr(t)
	s.Configure("databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: $NAME, outbox: [{table: outbox}], " + options + "}]\n" +
		"sink: {file: events.ndjson}\nadmin: {listen: '" + admin + "'}")
	s.Do(0, "init")
	p := s.Run()
	p.Admin = admin
	p.AwaitState("streaming")
	emit(s, true, "audit.login", eventMessage)
	emit(s, true, "heartbeat", `{"id": 1, "type": "tick"}`)
	emit(s, true, "mirror", `{"payload": "ALTER TABLE"}`)
	emit(s, true, "ddl", `ALTER TABLE outbox RENAME "payload" TO "id"`)
	emit(s, false, "monitor", "1")
	wantIgnored(s, p, "0")
	if said := s.Do(0, "status") + doctorSays(s) + p.Output(); strings.Contains(said, "logical message") {
		t.Errorf("got an alarm, want none:\n%s", said)
	}
	return s, p
}

const eventMessage = `{"id": "1", "aggregatetype": "order", "aggregateid": "42", "payload": "private"}`

func emit(s *site.Site, transactional bool, prefix, content string) {
	s.Exec("SELECT pg_logical_emit_message($1, $2, $3::text)", transactional, prefix, content)
}

func doctorSays(s *site.Site) string {
	p := s.Start("doctor")
	p.Wait()
	return p.Output()
}

func wantIgnored(s *site.Site, p *site.Process, count string) {
	s.T.Helper()
	s.CaughtUp()
	want := `walferry_messages_ignored_total{database="shop"} ` + count + "\n"
	if _, metrics := p.Get("/metrics"); !strings.Contains(metrics, want) {
		s.T.Errorf("the metrics do not have %q", want)
	}
}

func TestIgnoredMessagesAreReported(t *testing.T) {
	t.Parallel()
	large := `{"id": "0199c2b0-7c2e-7000-8000-000000000001", "payload": "` + strings.Repeat("x", 2<<20) + `"}`
	for name, test := range map[string]struct {
		options, prefix, content string
		transactional            bool
		want                     string
	}{
		"no prefix is set":  {"", "outbox", eventMessage, true, "messages.prefix is not set"},
		"another prefix":    {"messages: {prefix: outbox}", "outbxo", eventMessage, true, `with the prefix "outbxo"`},
		"not transactional": {"messages: {prefix: outbox}", "outbox", eventMessage, false, "pass true as the first argument"},
		"both mistakes":     {"", "outbox", eventMessage, false, "pass true as the first argument"},
		"large":             {"messages: {prefix: outbox}", "orders", large, true, `"orders"`},
		"other members": {
			"messages: {prefix: outbox, columns: {aggregateid: key, payload: body}}", "orders", `{"key": "42", "body": "private"}`, true, `with the prefix "orders"`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, p := messageSite(t, "ignore: {prefixes: ['audit.*']}, "+test.options)
			for range 3 {
				emit(s, test.transactional, test.prefix, test.content)
			}
			wantIgnored(s, p, "3")
			s.Do(0, "status", "3 logical message(s)", test.want)
			s.Do(1, "doctor", "3 logical message(s)", test.want)
			if got := strings.Count(p.Output(), "ignored a logical message"); got != 1 {
				t.Errorf("got %d warnings in the log, want 1", got)
			}
			s.Do(0, "status --json", `"messages": 3`)
			if strings.Contains(s.Said(), "private") {
				t.Error("a payload was printed")
			}
		})
	}
}

func TestIgnoredMessagesAreBounded(t *testing.T) {
	t.Parallel()
	s, p := messageSite(t, "ignore: {prefixes: ['audit.*', outbox]}")
	emit(s, true, "outbox", eventMessage)
	emit(s, false, "outbox", eventMessage)
	s.Exec(`SELECT pg_logical_emit_message(true, n || e'\033[2J' || repeat('x', 5000), $1::text) FROM generate_series(1, 1000) n`, eventMessage)
	wantIgnored(s, p, "1000")
	status := s.Do(0, "status", "990 logical message(s) were")
	if lines := strings.Count(p.Output(), "ignored a logical message"); lines != 11 || len(status) > 10_000 || strings.Contains(status, "\033") {
		t.Errorf("got %d warnings in the log, want 11, and a short status without control characters: %q", lines, status)
	}
}
