package oncall

import (
	"strings"
	"testing"
)

func TestAReplayWarnsOfRowsThatThePublicationLacked(t *testing.T) {
	t.Parallel()
	const warning = "the replay may lack rows"
	for name, c := range map[string]struct{ leaveOut, putBack string }{
		"table":   {"DROP TABLE outbox", "ADD TABLE outbox"},
		"inserts": {"SET (publish = 'truncate')", "SET (publish = 'insert')"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, options{database: "retain: {max_bytes: 16MiB}"})
			s.lead().Stop()
			s.Do(0, "checkpoint save before")
			if said := s.Do(0, "replay window"); strings.Contains(said, warning) {
				t.Errorf("got a warning for an unchanged publication:\n%s", said)
			}
			s.Exec("ALTER PUBLICATION p " + c.leaveOut)
			s.write("missed")
			s.Exec("ALTER PUBLICATION p " + c.putBack)
			s.Do(0, "repair --yes")
			s.lead()
			s.Do(0, "replay window", warning)
			s.Do(0, "replay --from before", warning, "--from-table")
			s.Do(0, "replay --from before --from-table", s.Name+".missed")

			s.Do(0, "checkpoint save after")
			s.write("order")
			s.CaughtUp()
			if said := s.Do(0, "replay --from after"); strings.Contains(said, warning) {
				t.Errorf("got a warning for a range after the repair:\n%s", said)
			}
		})
	}
}
