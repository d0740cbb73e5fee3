// Package audit tests the audit and the option keep with the binary on real servers. test/integration/commands/scenarios has the main path with each broker.
package audit

import (
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

const exitUnsent = 68

var (
	allSources = []site.Source{site.WAL, site.Polling, site.Marking}
	audited    = site.Keys{Database: "audit: true"}
	timed      = site.Keys{Table: "time_column: at, order_column: seq"}
)

// shop is a deployment that publishes to JetStream, whose store writes one key at a time. Its rows are from the hours of 1 January 2020.
type shop struct {
	*site.Deployment
	bridge *site.Process
}

func with(t *testing.T, sources []site.Source, test func(*shop)) {
	t.Parallel()
	for _, source := range sources {
		t.Run(source.Name, func(t *testing.T) {
			t.Parallel()
			test(newShop(site.New(t), source))
		})
	}
}

func newShop(s *site.Site, source site.Source) *shop {
	return &shop{Deployment: &site.Deployment{Site: s, Source: source, Broker: brokers.JetStream(s)}}
}

// create makes the table. If key is not "", it is partitioned by that column, and has the partition rest.
func (s *shop) create(key string) {
	progress := map[string]string{"poll": ", xid xid8 NOT NULL DEFAULT pg_current_xact_id()", "mark": ", status text NOT NULL DEFAULT 'pending'"}
	unique, partitions := " UNIQUE", ""
	if key != "" {
		partitions = " PARTITION BY RANGE (" + key + "); CREATE TABLE rest PARTITION OF outbox DEFAULT"
	}
	if key == "at" {
		unique = ""
	}
	s.Exec(`CREATE TABLE outbox (id uuid NOT NULL DEFAULT gen_random_uuid(), seq bigserial` + unique + `, aggregatetype text NOT NULL DEFAULT 'order',
		aggregateid text NOT NULL DEFAULT 'k', type text, payload json DEFAULT '{"b":1,  "a":2}', at timestamptz DEFAULT now()` +
		progress[s.Source.Name] + ")" + partitions)
}

// start sets the deployment up with the audit, and runs its bridge.
func (s *shop) start(more ...site.Keys) {
	s.SetUp(append(more, audited, timed)...)
	s.stream()
}

func (s *shop) stream() {
	s.bridge = s.Run()
	s.bridge.AwaitState("streaming")
}

func hour(h int) string { return fmt.Sprintf("timestamptz '2020-01-01 %02d:30Z'", h) }

func insert(table string, rows, h int) string {
	return fmt.Sprintf("INSERT INTO %s (at) SELECT %s FROM generate_series(1, %d);", table, hour(h), rows)
}

// send writes rows of an hour, and waits until the bridge has passed them.
func (s *shop) send(rows, h int) {
	s.T.Helper()
	s.Exec(insert("outbox", rows, h))
	s.awaitBridge()
}

func (s *shop) awaitBridge() {
	s.T.Helper()
	switch s.Source.Name {
	case "wal":
		s.CaughtUp()
	case "mark":
		s.AwaitQuery("0", "SELECT count(*) FROM outbox WHERE status = 'pending'")
	default:
		s.AwaitQuery("0", `SELECT count(*) FROM outbox WHERE
			pg_visible_in_snapshot(xid, (SELECT (progress -> 'public.outbox' ->> 'done')::pg_snapshot FROM walferry_poll.pollers)) IS NOT TRUE`)
	}
}

type verdict struct {
	Verified int `json:"verified_rows"`
	Unknown  int `json:"unknown_rows"`
	Unsent   int `json:"unsent_rows"`
	Changed  int `json:"changed_rows"`
}

func (s *shop) audit(code int) verdict {
	s.T.Helper()
	var all []verdict
	s.Check(json.Unmarshal([]byte(s.Do(code, "audit --json")), &all))
	return all[0]
}

func (s *shop) expect(want verdict) {
	s.T.Helper()
	if got := s.audit(min(want.Unsent, 1) * exitUnsent); got != want {
		s.T.Fatalf("the audit has found %+v, want %+v", got, want)
	}
}

// expectAlarm checks that the audit names an hour, and that prune keeps its rows.
func (s *shop) expectAlarm(rows string, h int) {
	s.T.Helper()
	count := "SELECT count(*) FROM outbox WHERE at = " + hour(h)
	before := s.Query(count)
	s.AwaitDo(0, "prune --keep 1d", "kept "+before+" old row", "of periods that have unsent rows") // it compares for itself
	s.Do(exitUnsent, "audit", fmt.Sprintf("at least %s from 2020-01-01 %02d:30 to 2020-01-01 %02[2]d:31 UTC", rows, h))
	if after := s.Query(count); after != before {
		s.T.Fatalf("prune has left %s of %s rows", after, before)
	}
}

// pruneUntil prunes until that many rows are left. A transaction of another test may hide the newest rows from one run.
func (s *shop) pruneUntil(rows string) {
	s.T.Helper()
	site.Await(s.T, "prune", func() error {
		s.Do(0, "prune --keep 1d")
		if got := s.Query("SELECT count(*) FROM outbox"); got != rows {
			return fmt.Errorf("%s rows are left, want %s", got, rows)
		}
		return nil
	})
}
