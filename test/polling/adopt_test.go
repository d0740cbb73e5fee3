package polling

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// The flag may be meant for another database of the process, so it is not refused.
func TestAdoptSlotIsReportedAsWithoutEffect(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.setUp(bySnapshot.keys).run("--adopt-slot").AwaitOutput("--adopt-slot has no effect")
	w.Exec(insert(1))
	w.expect("1")
}
