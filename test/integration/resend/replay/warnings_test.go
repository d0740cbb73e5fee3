package replay

import (
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// ageTheIndex adds the checkpoint of a new deployment to the index as if it were five minutes old. Otherwise --since works only after a minute.
func ageTheIndex(d *site.Deployment) {
	d.T.Helper()
	drain(d)
	at := time.Now().UTC().Add(-5 * time.Minute)
	d.Exec("DELETE FROM walferry_state.checkpoints WHERE starts_with(key, owner || '/t/')") // later entries with lower LSNs would mean a restore
	d.Exec(`INSERT INTO walferry_state.checkpoints
		SELECT owner, key || '/t/' || $1, convert_to((convert_from(value, 'UTF8')::jsonb || jsonb_build_object('time', $2::text))::text, 'UTF8')
		FROM walferry_state.checkpoints WHERE key = owner`, at.Format("2006-01-02T15:04Z"), at.Format(time.RFC3339Nano))
}

func TestAReplayWarnsOfRepairedRows(t *testing.T) {
	t.Parallel()
	for name, broker := range map[string]func(*site.Site) site.Broker{"file": brokers.File, "read back": brokers.JetStream} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const warning = "a repair or a backfill"
			d := toFile(t, site.WAL, "off")
			d.Broker = broker(d.Site)
			d.Exec("CREATE TABLE outbox (id uuid NOT NULL DEFAULT uuidv7(), " + eventColumns + ") PARTITION BY LIST (aggregateid)")
			d.Exec("CREATE TABLE a PARTITION OF outbox FOR VALUES IN ('a')")
			d.Write("a1")
			d.Use(retaining)
			d.Do(0, "init --backfill")
			d.Do(0, "checkpoint save start")
			d.Write("a2")
			drain(d)
			expectReplay(d, "--from start --in-place", "a2")

			d.Exec(`CREATE TABLE b (LIKE outbox); INSERT INTO b VALUES (uuidv7(), 'order', 'b', 'placed', '"b1"')`)
			d.Exec("ALTER TABLE outbox ATTACH PARTITION b FOR VALUES IN ('b')")
			drain(d)
			d.Do(0, "repair --yes")
			drain(d)
			got := expectReplay(d, "--from start --in-place", "a2", warning)
			sameReason := func(a, b string) bool { return strings.Split(a, "(hint:")[0] == strings.Split(b, "(hint:")[0] }
			if window := jsonOf(d, "replay window"); !slices.EqualFunc(window.Warnings, got.Warnings, sameReason) {
				t.Errorf("the window has the warnings %q, want %q", window.Warnings, got.Warnings)
			}
			d.Do(0, "checkpoint save repaired")
			d.Write("a3")
			drain(d)
			expectReplay(d, "--from repaired --in-place", "a3")

			d.Write("a4")
			d.AwaitQuery("false", "SELECT active::text FROM pg_replication_slots WHERE slot_name = $1", d.Name)
			d.Exec("SELECT pg_drop_replication_slot($1)", d.Name)
			d.Do(0, "repair --yes")
			slow := d.Start("replay", "--from", "repaired", "--in-place", "--rate", "0.0001")
			slow.AwaitOutput(warning) // while it waits for its second event
		})
	}
}

func TestAReplayWarnsIfTheBridgeWasBehind(t *testing.T) {
	t.Parallel()
	d := toFile(t, site.WAL, "off")
	d.SetUp(retaining)
	ageTheIndex(d)
	bridge := d.Run()
	bridge.AwaitState("streaming")
	d.Write("a1")
	d.CaughtUp()
	healthy := now()
	d.Write("a2")
	d.CaughtUp()
	if got := jsonOf(d, "replay --dry-run --since "+healthy+" --until "+healthy); len(got.Warnings) > 0 {
		t.Errorf("got %q for a bridge that has kept up", got.Warnings)
	}

	d.Do(0, "pause")
	bridge.AwaitState("paused")
	time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute))) // the index has one entry for each minute
	d.Write("a3", "a4")
	paused := now()
	if got := jsonOf(d, "replay --dry-run --since "+healthy+" --until "+paused); got.Events != 1 || !got.warns("if the bridge is behind") {
		t.Errorf("got %+v, want one event and a warning about the end", got)
	}
	d.Do(0, "resume")
	d.Write("a5")
	d.CaughtUp()
	bridge.Stop()
	got := expectReplay(d, "--since "+paused, "a5", "behind at the start")
	advised := jsonOf(d, "replay "+regexp.MustCompile(`--from \S+`).FindString(strings.Join(got.Warnings, " ")))
	if !strings.HasSuffix(strings.Join(advised.texts, " "), "a3 a4 a5") {
		t.Errorf("the advised replay has %s, want the events of the pause too", advised.texts)
	}
}

func TestAReplayCanStartAtTheTimeOfTheWindow(t *testing.T) {
	t.Parallel()
	d := toFile(t, site.WAL, "off")
	d.SetUp(retaining)
	ageTheIndex(d)
	d.Write("a1")
	drain(d)
	expectReplay(d, "--since "+regexp.MustCompile(`\S+Z`).FindString(d.Do(0, "replay window")), "a1")

	writeAs(d, "old", "id", "uuidv7('-6 days')")
	d.Do(1, "replay --since 24h", "`walferry replay --from-table --since 24h`")
	expectReplay(d, "--since 24h --from-table", "a1", "the start is by the age")
}

func TestAResumedReplayKeepsItsRate(t *testing.T) {
	t.Parallel()
	d := toFile(t, site.WAL, "off")
	d.SetUp(retaining)
	d.Do(0, "checkpoint save s")
	d.Write("a1", "a2", "a3", "a4", "a5")
	drain(d)
	slow := d.Start("replay", "--from", "s", "--rate", "0.0001")
	d.ExpectIn("replay."+d.Topic(), "a1")
	if said := d.Do(0, "replay window"); !strings.Contains(said, "is running") || strings.Contains(said, "--resume") {
		t.Errorf("the window says of a running replay: %s", said)
	}
	slow.Signal(syscall.SIGTERM)
	slow.Exit(1)
	resume := "replay " + regexp.MustCompile(`--resume \w+`).FindString(d.AwaitDo(0, "replay window", "was interrupted"))
	d.Do(1, resume+" --timeout 5s", "was interrupted", resume)
	if got := jsonOf(d, resume+" --rate 0"); !strings.HasSuffix(strings.Join(got.texts, " "), "a3 a4 a5") {
		t.Errorf("without a limit, got %s, want the rest", got.texts)
	}
}

func TestATimeoutInterruptsASlowReplay(t *testing.T) {
	t.Parallel()
	d := toFile(t, site.WAL, "off")
	d.SetUp()
	d.Write("a1", "a2")
	d.Do(1, "replay --from-table --rate 0.0001 --timeout 3s", "was interrupted", "start it again")
}

func TestPrintedEventsLackDiscardedLetters(t *testing.T) {
	t.Parallel()
	d := toFile(t, site.WAL, "off")
	d.SetUp(retaining, site.Keys{Sink: "max_record: 1KiB", Table: "on_poison: dead_letter"})
	d.Do(0, "checkpoint save s")
	d.Write("a1!", "b1")
	drain(d)
	d.Do(0, "dlq discard "+d.IDOf("a1!"))
	d.Use(retaining)
	for _, from := range []string{"--from s", "--from-table"} {
		if lines := d.Do(0, "replay --to stdout "+from); strings.Count(lines, "\n") != 1 || !strings.Contains(lines, d.IDOf("b1")) {
			t.Errorf("%s: got %.200s, want only b1", from, lines)
		}
	}
}

func TestASecondSelectionIsRefused(t *testing.T) {
	t.Parallel()
	d := toFile(t, site.WAL, "off")
	d.SetUp()
	d.Write("a1", "b1", "c1")
	for _, line := range []string{
		"replay --key a --key b", "replay --table a --table outbox", "replay --since 1h --from-time 2h", "replay --to-time 1h --until 2h",
		"replay --from a --from b", "replay --from-lsn 0/1 --from-lsn 0/2", "replay --to-lsn 0/1 --to-lsn 0/2", "replay --resume a --resume b",
		"find --key a --key b", "tail --key a --key b",
		"init --backfill --where true --where false", "recover --from a --from b", "repair --database a --database b",
		"dlq add x --until-lsn 0/1 --until-lsn 0/2", "dlq replay x --group a --group b",
	} {
		d.Do(64, line, "takes one value")
	}
	d.Do(64, "replay --from-table --in-place --since=", "--since needs a time")
	d.Do(64, "replay --from a --since 1h", "give only one of")
	expectReplay(d, "--key a --key a", "a1")
	expectReplay(d, "--id "+d.IDOf("a1")+" --id "+d.IDOf("b1"), "a1 b1")
}

func TestAnEmptyEndMeansNone(t *testing.T) {
	t.Parallel()
	d := toFile(t, site.WAL, "off")
	d.SetUp(retaining)
	d.Do(0, "checkpoint save s")
	d.Write("a1", "b1")
	drain(d)
	for _, flags := range []string{"--from s --to-lsn=", "--from s --until=", "--from-table --to-time="} {
		d.Do(0, "replay --to stdout "+flags, d.IDOf("a1"), d.IDOf("b1"))
	}
}
