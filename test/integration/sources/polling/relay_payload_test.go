package polling

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

const twoTombstones = "has no payload in 2 rows"

// withoutPayloads has a sent row without a payload, two unsent ones, and an unsent row with an empty payload.
func withoutPayloads(s *site.Site) *world {
	w := withEventsOfAKey(s, relayStatus+", n serial")
	w.Exec("UPDATE events SET payload = CASE n WHEN 4 THEN '' END; UPDATE events SET status = 'sent' WHERE n = 1")
	return w
}

func TestTombstonesAreCountedBeforeABackfill(t *testing.T) {
	t.Parallel()
	for rule, want := range map[string]string{"on_null": twoTombstones, "on_empty": "has no payload in 3 rows", "never": ""} {
		t.Run(rule, func(t *testing.T) {
			w := withoutPayloads(site.New(t))
			condition := advisedCondition(t, w.configNew("events", "", twoTombstones))
			w.edit("external: true", "external: true\n        tombstones: "+rule)
			w.Do(64, "init", want)
			p := w.Start("init", "--backfill", "--where", condition+" -- unsent")
			p.Exit(0, ": published 3 rows")
			if before, _, _ := strings.Cut(p.Stdout(), ": published "); !strings.Contains(before, want) {
				t.Errorf("got %s, want %q before the result", p.Stdout(), want)
			}
			if want == "" {
				mustNotSay(t, p.Output(), "has no payload")
			}
		})
	}
}

func TestFilledRowsAreNoTombstones(t *testing.T) {
	t.Parallel()
	for source, c := range map[string]struct {
		code  int
		setUp string
	}{"wal": {64, "init --backfill --where status<>'sent'"}, "poll": {0, "init"}} {
		t.Run(source, func(t *testing.T) {
			w := withoutPayloads(site.New(t))
			w.configNew("events", "--source "+source, twoTombstones)
			w.Do(c.code, "init", twoTombstones)
			w.Exec("UPDATE events SET payload = n WHERE status <> 'sent'")
			mustNotSay(t, w.Do(0, c.setUp), "has no payload")
			w.run()
			w.expect("2 3 4")
		})
	}
}

func TestTombstonesOfATableWithoutAStatus(t *testing.T) {
	t.Parallel()
	w := withEventsOfAKey(site.New(t), "n serial")
	w.Exec("INSERT INTO events (payload) VALUES (NULL), (NULL)")
	mustNotSay(t, w.configNew("events", "", twoTombstones), "kafka.partitioner")
	w.Do(64, "init", twoTombstones)
}
