package services

import (
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/outbox"
)

// examples/service runs as its README says: an order becomes an invoice in the same trace.
func TestExampleService(t *testing.T) {
	t.Parallel() // and so after TestConsumeExamples, which expects to be alone in the topic
	binary := filepath.Join(t.TempDir(), "service")
	if output, err := exec.CommandContext(t.Context(), "go", "build", "-C", "../../examples/service", "-o", binary).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	db, order := newDatabase(t, newest, ""), placed(`{"cents": 9950}`)
	bridge := db.init("outbox: [{table: outbox, headers: {eventType: type, traceparent: traceparent}}]")
	order.AggregateID, order.Headers = db.name, map[string]string{"traceparent": traceparent}
	must(t, db.write(newWriter(t, outbox.Config{Headers: []string{"traceparent"}}), order))
	bridge.publish()
	listen := servers.HeldAddr(t)
	brokers, _ := kafka()
	cmd := exec.CommandContext(t.Context(), binary)
	cmd.Env, cmd.Stderr = []string{"KAFKA=" + brokers, "DSN=" + db.dsn, "LISTEN=" + listen}, os.Stderr
	must(t, cmd.Start())
	db.waitFor("SELECT (count(*) = 1)::text FROM outbox WHERE type = 'InvoiceIssued' AND traceparent = '" + traceparent + "'")
	for path, want := range map[string]string{"/readyz": "", "/metrics": `outcome="handled"`} {
		eventually(t, path+" answers", func() bool {
			response, err := http.Get("http://" + listen + path)
			must(t, err)
			defer response.Body.Close()
			page, _ := io.ReadAll(response.Body)
			return response.StatusCode == http.StatusOK && strings.Contains(string(page), want)
		})
	}
	must(t, errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait()))
}
