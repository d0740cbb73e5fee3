package deadends

import (
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const exitUsage = 64

func inEachCell(t *testing.T, test func(*shop)) {
	t.Parallel()
	for _, c := range chosenCells() {
		t.Run(c.String(), func(t *testing.T) {
			t.Parallel()
			test(newShop(t, c))
		})
	}
}

func TestRowsOfAnotherEnvironmentAreSentOnlyByChoice(t *testing.T) {
	inEachCell(t, func(s *shop) {
		s.Exec("DROP PUBLICATION IF EXISTS p; DROP TABLE outbox; " + migration) // as pg_restore --clean does
		s.Write("p1", "p2")
		if streams(s.cell) {
			s.Exec("CREATE PUBLICATION p FOR TABLE outbox")
		}

		s.Do(0, "repair --dry-run", ": 2 rows would be published", "--no-backfill", "nothing was changed")
		s.Do(exitUsage, "repair --yes", "nothing was changed", "`walferry repair --backfill`", "`walferry repair --no-backfill`")
		s.Do(0, "repair --yes --no-backfill", "start `walferry run`")
		s.Run()
		s.Write("s1")
		s.awaitUnsent("p1", "p2")
		s.Do(0, "repair --yes")
		s.awaitUnsent("p1", "p2")
	})
}

func TestRunWithRecoverSurvivesAResetOnlyIfTheOutboxIsEmpty(t *testing.T) {
	inEachCell(t, func(s *shop) {
		s.resetDatabase()
		bridge := s.Run("--recover")
		bridge.AwaitState("streaming")
		s.write(1)
		s.awaitRows()
		bridge.Stop()

		s.resetSchema()
		s.Write("p1")
		for range 2 { // a supervisor starts it again
			p := s.Run("--recover")
			if code := p.Wait(); code == 0 || !strings.Contains(lastLine(p.Output()), "`walferry repair --no-backfill`") {
				s.T.Fatalf("got exit code %d, and %s", code, lastLine(p.Output()))
			}
		}
		s.awaitUnsent("p1")

		s.Exec("DROP TABLE outbox")
		bridge = s.Run("--recover")
		bridge.AwaitOutput("waits for a migration")
		s.Exec(migration)
		bridge.AwaitState("streaming")
		s.write(1)
		s.awaitRows()
	})
}

func TestASlotSendsWhatItCanBeforeItIsReplaced(t *testing.T) {
	t.Parallel()
	s := newShop(t, cell{site.WAL, "webhook"})
	s.Write("d1")
	s.Exec("DELETE FROM outbox; DROP PUBLICATION p")
	s.write(1)
	s.Do(0, "repair --yes --backfill", "is replaced")
	s.awaitRows()
	if !slices.ContainsFunc(s.messages(), func(m site.Message) bool { return m.Text() == "d1" }) {
		t.Error("the event whose row is deleted is lost")
	}
	if listed := s.Do(0, "checkpoint list"); strings.Contains(listed, "gap-") {
		t.Errorf("a gap remains:\n%s", listed)
	}
}

func TestASlotWithoutACheckpointLosesNoMessageOfAnEarlierVersion(t *testing.T) {
	t.Parallel()
	s := newShop(t, cell{site.WAL, "webhook"})
	s.Query("SELECT pg_logical_emit_message(true, $1, '{}')", config.FormerPrefix)
	s.deleteState()
	s.Do(0, "repair --yes --backfill")
	s.Do(1, "run", "messages.prefix is not set", "Nothing is lost")
}

func TestNoAdviceTouchesTheSlotOfAnotherDatabase(t *testing.T) {
	t.Parallel()
	first := newShop(t, cell{site.WAL, "webhook"})
	s := site.New(t)
	source := site.Source{Name: "wal", Keys: site.Keys{Database: "publication: p, slot: " + first.Name}}
	second := &site.Deployment{Site: s, Source: source, Broker: brokers.Webhook(s)}
	second.Use()
	for _, line := range []string{"run", "run --recover", "recover", "repair --yes", "init", "doctor", "status"} {
		second.Do(1, line, "belongs to database")
	}
	first.Run().AwaitState("streaming")
	for _, line := range []string{"repair --yes", "status"} {
		second.Do(1, line, "belongs to database", "correct the database in the DSN")
	}
	if strings.Contains(second.Said(), "pg_drop_replication_slot('"+first.Name) {
		t.Errorf("a command advises to drop the slot:\n%s", second.Said())
	}
}
