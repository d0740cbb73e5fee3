package services

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The examples of the package run on a real broker.
func TestConsumeExamples(t *testing.T) {
	s := newStream(t, 1)
	s.create("outbox.event.order", 1, nil)
	s.create("reports.dead-letters", 1, nil)
	order := &kgo.Record{Topic: "outbox.event.order", Key: []byte("42"), Value: []byte(`{"total": "99.50"}`)}
	if err := s.client.ProduceSync(t.Context(), order).FirstErr(); err != nil {
		t.Fatal(err)
	}
	addrs, _ := kafka()
	cmd := exec.CommandContext(t.Context(), "go", "test", "-count=1", "-v", "-run", "^Example", ".")
	cmd.Dir = filepath.Join("..", "..", "consume")
	cmd.Env = append(os.Environ(), "WALFERRY_TEST_EXAMPLES=1", "KAFKA="+addrs)
	output, err := cmd.CombinedOutput()
	if n := strings.Count(string(output), "--- PASS: Example"); err != nil || n < 5 {
		t.Errorf("%d examples ran: %v\n%s", n, err, output)
	}
}

// The program in docs/guides/consume.md gets an event twice, writes one invoice, and stops at SIGTERM.
func TestConsumeProgramOfTheDocs(t *testing.T) {
	db, s := newDatabase(t, newest, ""), newStream(t, 1)
	db.exec(box.Schema())
	db.exec("CREATE TABLE invoices (order_id text)")
	page, err := os.ReadFile(filepath.Join("..", "..", "docs", "guides", "consume.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, program, _ := strings.Cut(string(page), "```go\npackage main")
	program, _, _ = strings.Cut("package main"+program, "```")
	program = strings.NewReplacer("billing", s.name, "outbox.event.order", s.name).Replace(program)
	binary := filepath.Join(t.TempDir(), "billing")
	if err := os.WriteFile(binary+".go", []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	if output, err := exec.CommandContext(t.Context(), "go", "build", "-o", binary, binary+".go").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	s.send("42", "1", nil)
	s.send("42", "1", nil)
	brokers, _ := kafka()
	cmd := exec.CommandContext(t.Context(), binary)
	cmd.Env, cmd.Stderr = []string{"KAFKA=" + brokers, "DSN=" + db.dsn}, os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s.awaitCommit(s.name, 2)
	if err := errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait()); err != nil {
		t.Error(err)
	}
	if got := db.query("SELECT string_agg(order_id, ' ') FROM invoices"); got != "42" {
		t.Errorf("invoices for %q, want 42 once", got)
	}
}
