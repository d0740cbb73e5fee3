//go:build faults

package faults

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/testkit/world"
)

// auditedTableSQL dates the rows. Some have the present time. For the others an hour passes in ten seconds, so that periods close and are
// merged during a run: those in the past are pruned at once, and those in the future stay for the last audit.
// The table pruned has each deleted row, and whether the slot had confirmed it by then.
const auditedTableSQL = `
CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL, payload jsonb,
	written pg_lsn NOT NULL DEFAULT pg_current_wal_insert_lsn(),
	at timestamptz NOT NULL DEFAULT CASE WHEN random() < 0.3 THEN now()
		ELSE now() + (now() - timestamptz '%s') * 360 + CASE WHEN random() < 0.1 THEN interval '10 years' ELSE interval '-10 years' END END);
CREATE TABLE pruned (id uuid, confirmed boolean);
CREATE FUNCTION note_pruned() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
	INSERT INTO public.pruned SELECT id, written < (SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = '%s') FROM deleted;
	RETURN NULL;
END$$;
CREATE TRIGGER note_pruned AFTER DELETE ON outbox REFERENCING OLD TABLE AS deleted EXECUTE FUNCTION note_pruned()`

// setUpAudited sets a world up with the options audit and keep.
func setUpAudited(w *world.World) {
	db := &w.Cfg.Databases[0]
	db.Audit, db.Keep, db.Outbox[0].TimeColumn = true, time.Minute, "at"
	w.Exec(fmt.Sprintf(auditedTableSQL, time.Now().Format(time.RFC3339), w.Prefix))
	w.Setup()
}

// mustHaveNoAlarm fails if an audit or a prune of the process has spoken of unsent rows.
func mustHaveNoAlarm(process *world.Command) {
	process.T.Helper()
	for line := range strings.Lines(process.Stderr()) {
		if strings.Contains(line, "unsent row") {
			process.T.Fatalf("a false alarm: %s", line)
		}
	}
}

// pruneLimit is how long a bridge may take until it deletes a row. Neither its comparison nor the pause before that shows any progress.
const pruneLimit = 10 * time.Minute

// awaitPruning waits until more rows are pruned than before, and returns their number. Faults in quick succession could end each prune while it
// still compares.
func awaitPruning(w *world.World, before string) (rows string) {
	world.AwaitWithin(w.T, pruneLimit, "a prune under load", func() error {
		rows = w.Query("SELECT count(*)::text FROM pruned")
		if rows != before {
			return nil
		}
		<-time.After(time.Second) // the count is expensive
		return fmt.Errorf("%s rows are pruned", rows)
	})
	return rows
}

// awaitEndOfPrune lets a prune finish under load, and returns the number of pruned rows. If a fault ended each one, the table would only grow.
func (s *soak) awaitEndOfPrune() string {
	ended := func() int { return strings.Count(s.process.Stderr(), " rows, dropped ") }
	before := ended()
	world.AwaitWithin(s.T, pruneLimit, "the end of a prune under load", func() error {
		if ended() == before {
			<-time.After(time.Second) // the log is long
			return errors.New("it has logged no result")
		}
		return nil
	})
	return s.w.Query("SELECT count(*)::text FROM pruned")
}

// verifyAudit checks that the old rows are pruned and those that stay are verified, and returns a summary. The load must have stopped.
// Rows of the present may be unknown, because a fault may have interrupted a prune of their period.
func verifyAudit(s *soak) string {
	count := func(rows string) int {
		n, _ := strconv.Atoi(s.w.Query("SELECT count(*)::text FROM " + rows)) // these are digits
		return n
	}
	underLoad := count("pruned")
	s.process.AwaitStreaming()
	s.terminateBridge() // a new process prunes at once
	world.AwaitWithin(s.T, pruneLimit, "the old rows to be pruned", func() error {
		left := count("outbox WHERE at < now() - interval '1 day'")
		if left > 0 {
			<-time.After(time.Second) // the count is expensive
			return fmt.Errorf("%d are left", left)
		}
		return nil
	})
	stdout, stderr := world.Walferry(s.T, "audit", "--json", "--config", s.w.ConfigFile("")).Exit(0)
	var reports []struct {
		Verified int `json:"verified_rows"`
		Unknown  int `json:"unknown_rows"`
		Unsent   int `json:"unsent_rows"`
	}
	err := json.Unmarshal([]byte(stdout), &reports)
	if err != nil || len(reports) != 1 {
		s.Fatalf("audit has printed no result: %v\n%s%s", err, stdout, stderr)
	}
	mustHaveNoAlarm(s.process)
	got, staying := reports[0], count("outbox WHERE at > now()")
	if staying == 0 || got.Verified < staying {
		s.Errorf("%d rows are verified, want at least the %d that stay\n%s", got.Verified, staying, stdout)
	}
	pruned, early := count("pruned"), count("pruned WHERE confirmed IS NOT TRUE")
	if pruned == 0 || early > 0 {
		s.Errorf("%d rows were pruned, %d of them before the slot had confirmed them", pruned, early)
	}
	return fmt.Sprintf("soak: %d rows pruned, %d of them under load, %d too early; audit: %d verified, %d unknown, %d unsent\n",
		pruned, underLoad, early, got.Verified, got.Unknown, got.Unsent)
}
