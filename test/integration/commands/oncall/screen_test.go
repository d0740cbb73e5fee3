package oncall

import (
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/creack/pty"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestStatusWithADeadBrokerFitsOnAScreen(t *testing.T) {
	t.Parallel()
	const columns, rows = 80, 24
	s := site.New(t)
	kafka, err := servers.Kafka(t.Context(), servers.KafkaOptions{})
	s.Check(err)
	t.Cleanup(func() { _ = kafka.Close() })
	s.Configure(`
databases:
  - {name: shop, dsn: '$DSN', slot: $NAME, publication: p, audit: true, keep: 7d, retain: {max_bytes: 1GiB}, outbox: [{table: outbox}]}
kafka: {brokers: '` + kafka.Addr() + `', compression: none}`)
	s.Do(0, "init")
	p := s.Run()
	const insert = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'placed', '1')"
	s.Exec(insert)
	s.CaughtUp()
	s.Check(kafka.Kill())
	s.Exec(insert)
	p.AwaitState("streaming", "verdict:stalled", "side:broker")

	s.Env = []string{"SITE_ADMIN=" + p.Admin}
	piped := s.Start("status")
	piped.Exit(1, "stalled")
	again := exec.CommandContext(t.Context(), piped.Cmd.Path, "status")
	again.Dir = piped.Cmd.Dir
	again.Env = piped.Cmd.Env
	screen, err := pty.StartWithSize(again, &pty.Winsize{Cols: columns, Rows: rows})
	s.Check(err)
	defer screen.Close()
	raw, _ := io.ReadAll(screen) // it ends with an error when the command has closed the terminal
	_ = again.Wait()             // its exit code was checked above
	shown := string(raw)
	const prompts = 2 // before and after the command
	if lines := strings.Count(shown, "\n"); lines > rows-prompts {
		t.Errorf("got %d lines, want at most %d:\n%s", lines, rows-prompts, shown)
	}
	for _, part := range []string{"shop: stalled", "next", "connection refused", "of WAL kept"} {
		if !strings.Contains(strings.Join(strings.Fields(shown), " "), part) {
			t.Errorf("%q is missing:\n%s", part, shown)
		}
	}
}
