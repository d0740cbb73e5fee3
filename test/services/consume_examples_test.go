package services

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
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
