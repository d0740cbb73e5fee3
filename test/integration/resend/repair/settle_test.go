package repair

import (
	"regexp"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
)

func TestSettleNeedsTheNameOfEachOpenGap(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Webhook)
	s.loseSlot()
	s.Exec("SELECT pg_sleep(1)") // a gap is named by the second of its checkpoint
	s.acceptGap()
	first := s.openGap()
	s.Do(0, "checkpoint save mine")
	s.stop()
	s.Write("c1")
	s.Exec("SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())", s.Name)
	s.stream("--accept-gap")
	s.bridge.AwaitOutput("--gap " + first + " --gap gap-")

	const settle = "settle --assume-delivered"
	s.Do(64, "settle --gap "+first)
	for _, name := range []string{"", "mine", "gap-20260101-120000"} {
		s.Do(1, settle+" --gap="+name, "no gap is open")
	}
	s.Do(1, settle, "a gap was accepted")
	s.Do(1, settle+" --gap "+first, "a gap was accepted")
	s.Do(0, "repair --dry-run", "will be published")

	advice := regexp.MustCompile(settle + `( --gap gap-[\d-]+){2}`).FindString(s.Do(0, "status --json"))
	s.Do(0, advice, "closed "+first)
	s.Do(0, "prune --keep 1h", "deleted 3 rows")
	s.Expect("a1")
}
