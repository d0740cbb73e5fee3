package defaults

import (
	"bytes"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// withLetter returns a stopped shop with an open dead letter, whose text ends with !. Its topic for dead letters is that of the shop first, or its own.
func withLetter(t *testing.T, text string, first *shop) shop {
	s := newShop(t)
	s.Use(site.Keys{Sink: "max_record: 1KiB", Table: "on_poison: dead_letter"})
	if first != nil {
		s.edit(s.Name+"-dead", first.Name+"-dead")
	}
	s.Do(0, "init")

	bridge := s.stream()
	s.Write(text)
	s.AwaitDo(0, "dlq list", s.IDOf(text))
	s.CaughtUp()
	bridge.Stop()
	return s
}

func (s shop) discard(text string) { s.Do(0, "dlq discard "+s.IDOf(text)) }

// expectPayloads requires that the shop's topic of dead letters has these texts, and no other.
func (s shop) expectPayloads(want string) {
	s.T.Helper()
	var got [][]byte
	brokers.ReadKafka(s.T, site.Kafka(s.T), brokers.Topic(s.Name+"-dead"), func(r *kgo.Record) {
		got = append(got, regexp.MustCompile(`[a-z]1! `).FindAll(r.Value, -1)...)
	})
	if stored := strings.TrimSpace(string(bytes.Join(got, nil))); stored != want {
		s.T.Errorf("got the payloads %q, want %q", stored, want)
	}
}

func TestADroppedDeploymentBlocksNoErasure(t *testing.T) {
	t.Parallel()
	a := withLetter(t, "a1!", nil)
	a.discard("a1!")
	b := withLetter(t, "b1!", &a)
	b.discard("b1!")

	a.Do(0, "drop --yes", "dropped the events of 1 closed dead letter")
	a.expectPayloads("b1!")
	b.Do(0, "dlq purge", "the events of 1 closed")
	a.expectPayloads("")
}

func TestAPurgeNamesItsHolderAndNeedsNoPostgres(t *testing.T) {
	t.Parallel()
	a := withLetter(t, "a1!", nil)
	a.discard("a1!")
	b := withLetter(t, "b1!", &a)
	b.discard("b1!")
	a.Exec("SELECT pg_drop_replication_slot($1)", a.Name)
	b.Exec("DROP DATABASE " + a.Name + " WITH (FORCE)")

	b.Do(1, "dlq purge", "1 closed dead letter keeps its event", "dead letter of "+a.Name)
	a.expectPayloads("a1! b1!")
	a.Do(0, "dlq purge", "the events of 1 closed")
	a.expectPayloads("")
	b.Do(0, "dlq purge")
}

func TestDropKeepsAnOpenLetterAndWarnsOfIt(t *testing.T) {
	t.Parallel()
	a := withLetter(t, "a1!", nil)
	b := withLetter(t, "b1!", &a)
	b.discard("b1!")

	b.Do(0, "drop --yes", "warning: 1 closed dead letter keeps its event", "dead letter of "+a.Name)
	a.Do(0, "drop --yes", "warning: 1 open dead letter stays")
	a.expectPayloads("a1! b1!")

	a.Do(0, "init --no-backfill")
	a.discard("a1!")
	a.Do(0, "drop --yes")
	a.expectPayloads("")
}

func TestTheEntriesOfOneFileDoNotHoldEachOther(t *testing.T) {
	t.Parallel()
	a := withLetter(t, "a1!", nil)
	a.discard("a1!")
	b := withLetter(t, "b1!", &a)
	b.discard("b1!")

	// The entry with the later letter comes first.
	file, err := os.ReadFile(b.Path)
	b.Check(err)
	entry := regexp.MustCompile(`databases: \[(.*)\],`).FindStringSubmatch(string(file))[1]
	a.edit("databases: [", "databases: ["+entry+", ")

	said := a.Do(0, "dlq purge --json")
	if strings.Count(said, `"purged": 1`) != 2 || strings.Count(said, `"kept": 0`) != 2 {
		t.Errorf("got %s, want one purged letter of each entry", said)
	}
	a.expectPayloads("")
}
