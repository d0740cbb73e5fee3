package polling

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func awaitMetric(t *testing.T, p *site.Process, name string, want int) {
	t.Helper()
	line := fmt.Sprintf("walferry_%s{database=\"shop\"} %d\n", name, want)
	site.Await(t, line, func() error {
		if _, metrics := p.Get("/metrics"); !strings.Contains(metrics, line) {
			_, rest, _ := strings.Cut(metrics, "\nwalferry_"+name)
			got, _, _ := strings.Cut(rest, "\n")
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

// expectWarning checks the log, and waits until `walferry status` and `walferry doctor` can know of a notice.
func (w *world) expectWarning(p *site.Process, notice, text string) {
	w.T.Helper()
	p.AwaitOutput(text)
	w.AwaitQuery("true", "SELECT progress->'public.outbox' ? $1 FROM walferry_poll.pollers", notice)
	w.Do(0, "status", text)
	w.Do(1, "doctor", text)
}

func TestAnotherRelayIsReported(t *testing.T) {
	t.Parallel()
	for way, mark := range map[way]string{byStatus: "UPDATE outbox SET status = 'sent'", byDelete: "DELETE FROM outbox"} {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			w := toFile(site.New(t)).setUp(way.keys)
			w.Exec(insert(1, 2))
			relay := w.session("BEGIN; SELECT FROM outbox FOR UPDATE SKIP LOCKED")
			p := w.run()
			w.expect("1 2")
			relay.do(mark + "; COMMIT")
			awaitMetric(t, p, "rows_changed_by_others_total", 2)
			w.expectWarning(p, "changed", "were changed or deleted by another writer")
		})
	}
}

func TestIgnoredRowsAreReported(t *testing.T) {
	t.Parallel()
	for name, key := range map[string]string{"by an index": "PRIMARY KEY", "without an index": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := toFile(site.New(t))
			w.Exec("CREATE TABLE outbox (id serial " + key + `, payload text, status text);
				INSERT INTO outbox (payload, status) SELECT 'old', CASE n % 2 WHEN 0 THEN 'sent' ELSE 'failed' END FROM generate_series(1, 5000) n`)
			p := w.setUp(plain + "progress: {by: status}").run()

			// None of these count: an old row that changes, a row that becomes pending in a second step, and rows that change after their marks.
			service := w.session("UPDATE outbox SET status = 'archived' WHERE id = 5000; INSERT INTO outbox (payload, status) VALUES ('1', 'pending'), ('2', 'draft')")
			service.do("UPDATE outbox SET status = 'pending' WHERE payload = '2'")
			w.AwaitQuery("2", "SELECT count(*) FROM outbox WHERE id > 5000 AND status = 'sent'")
			w.Exec("UPDATE outbox SET status = 'confirmed' WHERE id > 5000")

			w.Exec("INSERT INTO outbox (payload, status) VALUES ('3', 'init'), ('4', NULL), ('5', 'sent')")
			awaitMetric(t, p, "rows_ignored_total", 3)
			w.expectWarning(p, "ignored", "at least 3 new rows")
			awaitMetric(t, p, "rows_changed_by_others_total", 0)
			w.expect("1 2")
		})
	}
}
