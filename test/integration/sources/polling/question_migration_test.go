package polling

import (
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/site"
)

// expectPromptly is expect, but does not wait for the next full read, which follows hundreds of questions.
func (w *world) expectPromptly(want string) {
	w.T.Helper()
	const questions = 30
	for asked := 0; len(w.values()) < len(strings.Fields(want)); asked++ {
		if asked == questions {
			w.T.Fatalf("%d questions have missed a row: got %q, want %q", asked, w.values(), want)
		}
		w.awaitQuestion()
	}
	w.expect(want)
}

func TestTheQuestionNoticesAnAttachedPartition(t *testing.T) {
	t.Parallel()
	for _, parent := range []string{"outbox", "nested"} {
		t.Run(parent, func(t *testing.T) {
			w := partitioned(toFile(apart(t)))
			if parent == "nested" {
				w.Exec("CREATE TABLE nested PARTITION OF outbox FOR VALUES FROM (2000) TO (4000) PARTITION BY RANGE (seq)")
			}
			p := w.stage()
			w.awaitQuestion()
			w.Exec("ALTER TABLE " + parent + " ATTACH PARTITION staged FOR VALUES FROM (2000) TO (3000)")
			w.expectPromptly("1 2001 2002")
			w.awaitQuestion()
			w.Exec("ALTER TABLE " + parent + " DETACH PARTITION staged")
			w.awaitQuestion()
			w.Exec(insert(2))
			w.expectPromptly("1 2001 2002 2")
			expectOneSession(p)
		})
	}
}

// The question's snapshot sees the row's transaction, but not the migration, so the new file looks empty to it.
func TestTheQuestionThatWaitsForAMigration(t *testing.T) {
	t.Parallel()
	for name, setUp := range map[string]func(*world) *world{
		"snapshot":    func(w *world) *world { return w.setUp(bySnapshot.keys) },
		"status":      func(w *world) *world { return w.setUp(byStatus.keys) },
		"partitioned": partitioned,
	} {
		t.Run(name, func(t *testing.T) {
			w := toFile(site.New(t))
			w.poll = "interval: 100ms"
			p := setUp(w).run()
			migration := w.session("SET synchronous_commit = off") // the lock follows the commit at once
			w.awaitQuestion()
			migration.do("BEGIN;" + insert(1) + "COMMIT; BEGIN; ALTER TABLE outbox ADD c uuid DEFAULT gen_random_uuid()")
			w.AwaitQuery("true", "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'")
			migration.do("COMMIT")
			w.expectPromptly("1")
			expectOneSession(p)
		})
	}
}

// Neither change brings a row with a new transaction ID.
func TestTheQuestionNoticesAnotherTableOrTrigger(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]string{
		"table":   "ALTER TABLE outbox RENAME TO former; CREATE TABLE outbox (LIKE former INCLUDING ALL)",
		"trigger": "ALTER TABLE outbox DISABLE TRIGGER walferry_xid",
	} {
		t.Run(name, func(t *testing.T) {
			w := toFile(site.New(t)).setUp(bySnapshot.keys)
			p := w.run()
			w.awaitQuestion()
			w.Exec(change)
			changed := time.Now()
			p.AwaitOutput("has no enabled trigger")
			if took := time.Since(changed); took > 10*time.Second {
				t.Errorf("it took %s, as long as the wait for a full read", took)
			}
		})
	}
}
