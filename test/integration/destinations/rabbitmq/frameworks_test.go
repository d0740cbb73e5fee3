//go:build rabbitmq && interop

package rabbitmq

import (
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

var frameworks = repo.Path(".cache/frameworks/")

// forFramework returns a world with the configuration that docs/guides/rabbitmq.md has for Celery and Spring.
func forFramework(t *testing.T) world {
	t.Helper()
	if _, err := os.Stat(frameworks + "installed"); err != nil {
		t.Fatalf("%v: run `make test-all PART=interop`", err)
	}
	w := ready(t, "", "", "")
	w.bind("q", "#")
	w.Exec("ALTER TABLE outbox ALTER payload TYPE text, ADD meta jsonb, ADD reply_queue text DEFAULT 'replies'")
	w.configure("", "", "content_type: application/json, columns: {headers: meta}, typed_headers: true, properties: {correlation_id: id, reply_to: reply_queue}")
	w.Run()
	return w
}

const insertWithMeta = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload, meta) VALUES ('order', 'k', 't', $1, $2)"

// The task fails once, because Celery calculates with the header retries then. Its result goes to reply_to.
func TestFrameworkCelery(t *testing.T) {
	w := forFramework(t)
	w.queue("replies", nil)
	w.Exec(insertWithMeta, `[[2, 3], {"unit": "€"}, {}]`, `{"task": "shop.add", "retries": 0, "timelimit": [60, 30]}`)
	cmd := exec.Command(frameworks+"python/bin/python", "-u", "testdata/celery_worker.py", w.url)
	site.Launch(t, cmd, io.Discard).AwaitOutput("5 € after 1 retry")
	id := w.Query("SELECT id FROM outbox")
	if d := w.await("replies", 2)[1]; d.CorrelationId != id || !strings.Contains(string(d.Body), `"SUCCESS"`) {
		t.Errorf("got the reply %s for %s, want a success for %s", d.Body, d.CorrelationId, id)
	}
}

func TestFrameworkSpring(t *testing.T) {
	w := forFramework(t)
	w.Exec(insertWithMeta, `{"city": "Köln", "total": 5}`, `{"__TypeId__": "order", "v": 2, "tags": ["a", true]}`)
	w.CaughtUp()
	output, err := exec.CommandContext(t.Context(), "java", "-cp", frameworks+"java/*", "testdata/SpringReader.java", w.url).CombinedOutput()
	if want := "Order[city=Köln, total=5] 2 [a, true] replies " + w.Query("SELECT id FROM outbox"); err != nil || !strings.Contains(string(output), want) {
		t.Errorf("got %v and %s, want %s", err, output, want)
	}
}
