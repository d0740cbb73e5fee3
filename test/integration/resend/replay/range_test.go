package replay

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var retaining = site.Keys{Database: "retain: {max_bytes: 1GiB}"}

// toFile returns a deployment with a server of its own, which publishes to a file. commitTimes is on or off.
func toFile(t *testing.T, source site.Source, commitTimes string) *site.Deployment {
	t.Helper()
	settings := map[string]string{"track_commit_timestamp": commitTimes, "autovacuum": "off"}
	s := site.On(t, site.Postgres(t, servers.PostgresOptions{Settings: settings}))
	return &site.Deployment{Site: s, Source: source, Broker: brokers.File(s)}
}

func drain(d *site.Deployment) {
	d.T.Helper()
	d.Do(0, "run --until-lsn "+d.Query("SELECT pg_logical_emit_message(true, 'site', '')"))
}

func now() string { return time.Now().UTC().Format(time.RFC3339Nano) }

// outcome is the JSON of a replay, and the texts of the events that it has published.
type outcome struct {
	Events          int
	Warnings, Notes []string
	texts           []string
}

func jsonOf(d *site.Deployment, line string) (o outcome) {
	d.T.Helper()
	before := len(d.Broker.Messages())
	d.Check(json.Unmarshal([]byte(d.Do(0, line+" --json")), &o))
	for _, m := range d.Broker.Messages()[before:] {
		o.texts = append(o.texts, m.Text())
	}
	return o
}

func (o outcome) warns(part string) bool {
	return strings.Contains(strings.Join(o.Warnings, "\n"), part)
}

func (o outcome) exact() bool { return strings.Contains(strings.Join(o.Notes, "\n"), "is exact") }

// expectReplay checks the events of a replay, and that it and its dry run give the warnings, or none.
func expectReplay(d *site.Deployment, flags, want string, warnings ...string) outcome {
	d.T.Helper()
	dry := jsonOf(d, "replay --dry-run "+flags)
	got := jsonOf(d, "replay "+flags)
	slices.Sort(got.texts)
	if strings.Join(got.texts, " ") != want || dry.Events != got.Events {
		d.T.Errorf("%s: got %s, and %d events in the dry run, want %s", flags, got.texts, dry.Events, want)
	}
	for _, o := range []outcome{dry, got} {
		lacksOne := slices.ContainsFunc(warnings, func(part string) bool { return !o.warns(part) })
		if lacksOne || (len(warnings) == 0 && len(o.Warnings) > 0) {
			d.T.Errorf("%s: got the warnings %q, want %q", flags, o.Warnings, warnings)
		}
	}
	return got
}

// writeAs inserts an event with an SQL expression for one more column.
func writeAs(d *site.Deployment, text, column, value string) {
	d.T.Helper()
	d.Exec(fmt.Sprintf(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload, %s) VALUES ('order', '%.1s', 'placed', '"%[2]s"', %s)`, column, text, value))
}

const eventColumns = "aggregatetype text NOT NULL, aggregateid text NOT NULL, type text, payload json"

func TestRowsWithoutACheckpointAreChosenByAge(t *testing.T) {
	t.Parallel()
	const randomID = "id uuid PRIMARY KEY DEFAULT gen_random_uuid()"
	for name, c := range map[string]struct {
		source                                     site.Source
		commitTimes, columns, column, ago, undated string
	}{
		"uuid":          {site.WAL, "off", "id uuid PRIMARY KEY", "id", "uuidv7('-%s')", "gen_random_uuid()"},
		"text":          {site.WAL, "off", "id text PRIMARY KEY", "id", "uuidv7('-%s')", "'x'"},
		"restored dump": {site.WAL, "on", "id uuid PRIMARY KEY", "id", "uuidv7('-%s')", "gen_random_uuid()"},
		"date":          {site.WAL, "off", randomID + ", at date", "at", "now() AT TIME ZONE 'UTC' - interval '%s'", "NULL"},
		"polling":       {site.Polling, "off", randomID + ", at timestamptz, xid xid8 NOT NULL DEFAULT pg_current_xact_id()", "at", "now() - interval '%s'", "NULL"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := toFile(t, c.source, c.commitTimes)
			d.Exec("CREATE TABLE outbox (n bigserial UNIQUE, " + c.columns + ", " + eventColumns + ")")
			for text, age := range map[string]string{"old": "6 days", "margin": "1470 minutes", "today": "1 minute"} {
				writeAs(d, text, c.column, fmt.Sprintf(c.ago, age))
			}
			writeAs(d, "undated", c.column, c.undated)
			keys := site.Keys{Table: "order_column: n"}
			if c.column == "at" {
				keys.Table += ", time_column: at"
			}
			d.Use(keys)
			d.Do(0, "init --backfill")
			expectReplay(d, "--from-table --since 24h --in-place", "margin today undated", "margin of one hour", "Backdated rows", "2 rows may be extra")
			if c.commitTimes == "off" {
				expectReplay(d, "--from-table --until 3d --in-place", "old undated", "the end is by the age")
			}
			expectReplay(d, "--from-table --in-place", "margin old today undated")
		})
	}
}

func TestRowsWithLocalTimesAreNotMissed(t *testing.T) {
	t.Parallel()
	for _, columnType := range []string{"timestamp", "date"} {
		t.Run(columnType, func(t *testing.T) {
			t.Parallel()
			const warning = "public.outbox.at have no time zone"
			d := toFile(t, site.WAL, "on")
			d.Exec("CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), at " + columnType + ", " + eventColumns + ")")
			for text, offset := range map[string]string{"west": "-12 hours", "east": "14 hours", "old": "-3 days", "new": "3 days"} {
				writeAs(d, text, "at", "timestamp '2020-06-15 11:00' + interval '"+offset+"'")
			}
			d.Use(site.Keys{Table: "time_column: at"})
			d.Do(0, "init --backfill")
			expectReplay(d, "--from-table --in-place --since 2020-06-15T10:59:00Z --until 2020-06-15T11:01:00Z", "east west", warning)

			since := now()
			writeAs(d, "ahead", "at", "now() + interval '2 days'")
			if got := expectReplay(d, "--from-table --in-place --since "+since, "ahead", warning); got.exact() {
				t.Errorf("got %q without a time zone", got.Notes)
			}
		})
	}
}

func TestAStartThatNothingBoundsIsRefusedInPlace(t *testing.T) {
	t.Parallel()
	d := toFile(t, site.WAL, "off")
	d.SetUp()
	writeAs(d, "a1", "id", "gen_random_uuid()")
	writeAs(d, "b1", "id", "gen_random_uuid()")
	for flags, want := range map[string]string{"--since 24h": "a1 b1", "--from-lsn 0/1": "a1 b1", "--since 24h --key b": "b1"} {
		before := len(d.Broker.Messages())
		line := "replay --from-table --in-place " + flags
		d.Do(1, line+" --dry-run", "nothing was published")
		refused := d.Start(strings.Fields(line)...)
		refused.Exit(1, "nothing was published")
		if got := d.Broker.Messages()[before:]; len(got) > 0 {
			t.Errorf("%s has published %v", flags, got)
		}
		advice := regexp.MustCompile("`walferry replay (.*?)`").FindStringSubmatch(refused.Stderr())[1]
		if strings.Contains(advice, "KEY") != strings.Contains(refused.Stderr(), "in place of KEY") {
			t.Errorf("want KEY and its explanation, or neither: %s", refused.Stderr())
		}
		expectReplay(d, strings.Replace(advice, "KEY", "b", 1), want)
	}
	expectReplay(d, "--from-table --since 24h", "a1 b1", "replayed at any age")
}

func TestARangeOfRowsSurvivesARewrite(t *testing.T) {
	t.Parallel()
	d := toFile(t, site.WAL, "on")
	d.SetUp()
	writeAs(d, "old", "id", "uuidv7('-6 days')")
	drain(d)
	d.Do(0, "checkpoint save s")
	since := " --since " + now()
	d.Write("a1", "a2")
	drain(d)
	until := " --until " + now()
	drain(d)
	d.Write("a3")
	const rows = "--from-table --in-place"
	d.Exec("VACUUM FULL outbox") // it keeps xmin
	if got := expectReplay(d, rows+since+until, "a1 a2"); !got.exact() {
		t.Errorf("got %q, want an exact start", got.Notes)
	}
	writeAs(d, "backdated", "id", "uuidv7('-6 days')")
	expectReplay(d, rows+since, "a1 a2 a3 backdated", "1 row may be extra")
	d.Exec("DELETE FROM outbox WHERE aggregateid = 'b'")
	d.Exec("UPDATE outbox SET type = type WHERE id = $1", d.IDOf("a1"))
	expectReplay(d, rows+since+until, "a1 a2", "1 row may be extra")

	d.Exec("ALTER TABLE outbox ALTER payload TYPE jsonb")
	if got := expectReplay(d, rows+since+until, "a1 a2", "the start is by the age", "the end is by the age"); got.exact() {
		t.Errorf("got %q after a rewrite", got.Notes)
	}
	expectReplay(d, rows+" --from s", "a1 a2 a3", "the start is by the age")
}
