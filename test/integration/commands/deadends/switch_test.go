package deadends

import (
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// switched is the source of a deployment that has polled until `walferry switch-to-wal`.
var switched = site.Source{Name: "switched", Keys: site.Keys{Database: "slot: walferry_$NAME, publication: p"}}

// setUpSwitched is SetUp for that source. The table has a row from the time of polling.
func (s *shop) setUpSwitched(keys site.Keys) {
	s.Source = site.Polling
	s.SetUp(keys)
	s.write(1)
	s.Do(0, "switch-to-wal --publication p")
	s.Source = switched
	s.Use(keys)
}

func (s *shop) slotName() string {
	if s.Source == switched {
		return "walferry_" + s.Name
	}
	return s.Name
}

// newKeys finds what `walferry switch-to-wal` wants in the place of source: poll.
var newKeys = regexp.MustCompile("Replace `source: poll` by:\n\n((?: +.+\n)+)")

// The steps are those of "Switch to the WAL" in docs/guides/polling.md, and of "Change the broker" in docs/guides/brokers.md.
func TestFromTheQuickStartToTheWALAndKafka(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*shop){
		"by the guide to polling": func(s *shop) {
			s.Do(0, "repair --backfill --yes")
			bridge := s.Run()
			bridge.AwaitOutput("streaming")
			s.awaitRows()
			s.Do(0, "repair --yes", "no row is missing")
			bridge.Stop()
		},
		"by the guide to brokers": func(s *shop) {
			bridge := s.Run("--adopt-slot")
			bridge.AwaitOutput("streaming")
			s.Do(0, "init")
			s.Expect("a2")
			s.Do(0, "replay --from-table --in-place")
			s.awaitRows()
			bridge.Stop()
		},
		"by the advice of run":    func(s *shop) { (&operator{shop: s}).follow().Stop() },
		"by the advice of status": func(s *shop) { (&operator{shop: s, asksStatus: true}).follow().Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &shop{Deployment: quickStart(t, "poll")}
			poller := s.Run()
			s.write(1)
			poller.AwaitOutput(`\"a1\"`)

			s.Do(0, "switch-to-wal --dry-run")
			s.Do(0, "switch-to-wal", "--backfill")
			poller.Wait()
			s.write(1)
			s.Source = switched
			s.Broker = brokers.Kafka(s.Site)
			replaceInFile(s.Site, "    source: poll\n", newKeys.FindStringSubmatch(s.Said())[1])
			replaceInFile(s.Site, "sink:\n  file: \"-\"\n", "kafka:\n  brokers: "+strings.Join(site.Kafka(t), ",")+"\n")
			start(s)

			s.write(1)
			s.dropSlot()
			(&operator{shop: s}).follow()
		})
	}
}
