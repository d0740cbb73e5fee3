package restart

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestASavedPositionTellsTheTruth(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1), retain: "{max_bytes: 64MiB, max_age: 24h}"})
	writeWAL := func(mebibytes int) {
		c.Exec("SELECT count(pg_logical_emit_message(true, 'other', repeat('x', 1 << 20))) FROM generate_series(1, $1)", mebibytes)
	}
	c.started()
	c.Do(0, "checkpoint save start --replace", "for 24h or the next 64 MiB of WAL")

	c.Do(0, "pause")
	c.write("a1", "a2", "a3", "a4")
	writeWAL(40)
	c.Do(0, "checkpoint save tight", "for 24h or the next 24 MiB of WAL")
	writeWAL(90)
	c.write("a5")
	saving := c.Start("checkpoint", "save", "risky")
	saving.Exit(0, "warning: no room is left")
	c.Do(0, "checkpoint list", "WAL, about to expire")

	c.Do(0, "resume")
	c.settle()
	site.Await(t, "the retention slot to pass the checkpoint", func() error {
		c.Exec("CHECKPOINT") // the slots restart only at such a record
		c.settle()
		if strings.Count(c.Do(0, "checkpoint list"), "table only") < 3 {
			return errors.New("it has not")
		}
		return nil
	})
	c.Do(0, "checkpoint save after")

	list := c.Do(0, "checkpoint list")
	if !regexp.MustCompile(`^a\n(.* (risky|start|tight) +table only\n){3}.* after +WAL, 64 MiB left\n +20`).MatchString(list) {
		t.Errorf("got %s, want the names first, and the oldest first", list)
	}
	c.Do(0, "checkpoint list --json", `"replay_from":"table"`, `"replay_from":"wal"`, `"index":[`)

	said := c.refuse("replay --from risky", "nearest range")
	c.expectReplayed("")
	if strings.Contains(said, "--since") || c.advice(said)[0] != "walferry replay --from-table --from risky" {
		t.Errorf("got %s, want the command for the table first, and no times", said)
	}
	c.shell(c.advice(said)[0]).Exit(0)
	if got := c.messages(0, replayed); len(got) < 5 || got[len(got)-5].Text() != "a1" {
		t.Errorf("got %v, want a1 to a5", got)
	}
	c.shell(c.advice(saving.Output())[0]).Exit(0)
}

func TestSavingAndListingNeedNoRightAndNoPostgres(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	c.started().Stop()

	c.Exec("CREATE ROLE plain LOGIN")
	c.Configure(strings.Replace(c.file(), c.DSN, c.DSNOf("plain"), 1))
	c.Do(0, "checkpoint save plain", "you can replay from here")
	c.Do(0, "checkpoint list", "plain  WAL")

	c.Check(c.pg.Kill())
	c.Do(0, "checkpoint save blind", "saved", "it is not known for how long")
	c.Do(0, "checkpoint list", "blind", "unknown")
}

func TestTheAdviceAboutALateStartCanBeFollowed(t *testing.T) {
	t.Parallel()
	c := newCluster(t, layout{sources: wal(1)})
	c.write("a1")
	<-time.After(70 * time.Second) // the times of a window begin a minute after its first checkpoint
	since := time.Now().UTC().Format(rfc3339)
	c.Run()
	c.settle()

	said := c.Do(0, "replay --dry-run --since "+since, "may have been behind", "would replay 0")
	start := regexp.MustCompile(`replace --since by (--from \S+)`).FindStringSubmatch(said)
	if start == nil {
		t.Fatalf("got no other start in %s", said)
	}
	c.Do(0, "replay "+start[1])
	c.expectReplayed("a1")
	c.Do(0, "replay window", "or with --since from")
}
