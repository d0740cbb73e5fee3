package defaults

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// The old table has ids of both kinds, and the publication has a second outbox that the file does not name.
func TestADeploymentOfTheLastReleaseDeletesNothing(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.Binary = site.Release(t, "bcf1323e") // 0.11.0
	s.useNewFile()
	s.Do(0, "init")
	old := s.stream()
	s.Exec(createBilling + "; ALTER PUBLICATION walferry ADD TABLE billing")
	write := func() {
		s.fill("outbox", 10, randomID, "30 days")
		s.fill("outbox", 10, uuidv7("30 days"), "30 days")
		s.fill("billing", 10, uuidv7("30 days"), "30 days")
		s.CaughtUp()
	}
	write()

	s.Binary = site.Binary(t)
	s.Do(0, "init")
	today := s.Run()
	today.AwaitState("standby")
	write()
	old.Stop()
	today.AwaitState("streaming")
	write()
	s.AwaitDo(0, "audit --json", `"verified_rows": 30`, `"unsent_rows": 0`)
	s.Do(0, "status")

	if file, _ := s.newFile("--name", s.Name); strings.Contains(file, activeKeep) || strings.Contains(file, activeTime) {
		t.Errorf("a file that is written again begins to delete rows:\n%s", file)
	}
	s.expectRows("outbox", "60")
	s.Expect(strings.Repeat("1 ", 60))
}
