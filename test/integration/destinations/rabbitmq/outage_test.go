//go:build rabbitmq

package rabbitmq

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/site"
)

// backlog writes more than walferry's buffer and the sockets hold.
func (w world) backlog() (events int) {
	const n = 400
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', n, 't', to_jsonb(repeat('x', 100000)) FROM generate_series(1, $1) n", n)
	return n
}

// checkMemory fails the test if the peak of a process is above 80 MB.
func checkMemory(t *testing.T, p *site.Process) {
	t.Helper()
	kB := memory.HighWater(p.PID()) >> 10
	t.Logf("peak memory: %d kB", kB)
	if kB == 0 || kB > 80_000 {
		t.Errorf("the peak memory is %d kB, want at most 80 MB", kB)
	}
}

func TestAnAlarmIsAStateAndBlocksNoStop(t *testing.T) {
	w := ready(t, "confirm_timeout: 2s", "", "")
	w.bind("q", "#")
	p := w.Run()
	w.Exec(site.InsertOutbox, "k", `"`+strings.Repeat("x", 100000)+`"`) // so that no later one is sent alone
	w.CaughtUp()
	check(t, w.server.Alarm(t.Context(), true))
	t.Cleanup(func() { check(t, w.server.Alarm(context.Background(), false)) })
	w.Do(1, "doctor", "RabbitMQ blocks all publishers, because it is low on memory")
	n := w.backlog()
	p.AwaitState("blocked", "low on memory")
	site.Await(t, "a bridge that is not ready", func() error { // this takes longer than confirm_timeout
		if code, body := p.Get("/readyz"); code != 503 {
			return fmt.Errorf("got %d: %s", code, body)
		}
		return nil
	})
	checkMemory(t, p)
	p.Stop()
	if strings.Contains(p.Output(), "has not answered") {
		t.Error("the bridge has connected again during the alarm")
	}
	p = w.Run()
	p.AwaitState("blocked")
	check(t, w.server.Alarm(t.Context(), false))
	w.CaughtUp()
	p.AwaitState("streaming")
	ids := map[string]bool{}
	for _, d := range w.read("q") {
		ids[d.MessageId] = true
	}
	if len(ids) != n+1 {
		t.Errorf("got %d events, want %d", len(ids), n+1)
	}
}

func TestAServerThatFreezesAndCrashesUnderLoad(t *testing.T) {
	w := ready(t, "confirm_timeout: 2s", "", "")
	w.queue("quorum", quorum)
	w.bind("quorum", orders)
	w.bind("q", orders)
	p, load := w.Run(), w.Load(site.InsertOutbox, 300)
	w.CaughtUp()
	check(t, w.server.Freeze())
	t.Cleanup(func() { check(t, w.server.Thaw()) })
	p.AwaitOutput("has not answered")
	check(t, w.server.Thaw())
	w.CaughtUp()
	check(t, w.server.Restart(t.Context()))
	w.CaughtUp()
	check(t, w.server.Stop())
	check(t, w.server.Start(t.Context()))
	for _, queue := range []string{"quorum", "q"} {
		load.Prove(func() [][]byte { return w.bodies(queue) })
	}
	checkMemory(t, p)
	p.Stop()
}
