package repair

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// expire removes all records of the topic from Kafka, as retention does.
func (s *shop) expire() {
	client, err := kgo.NewClient(kgo.SeedBrokers(s.Broker.Address()))
	s.Check(err)
	defer client.Close()
	admin := kadm.NewClient(client)
	ends, err := admin.ListEndOffsets(s.T.Context(), s.Topic())
	s.Check(err)
	deleted, err := admin.DeleteRecords(s.T.Context(), ends.Offsets())
	s.Check(err)
	s.Check(deleted.Error())
}

// move copies the rows to a new cluster with COPY, as a dump and restore does, and changes the DSN in the file.
func (s *shop) move() {
	to := newShopOn(s.T, servers.NewestPostgres, brokers.Kafka)
	var dump bytes.Buffer
	const columns = "id, aggregatetype, aggregateid, type, payload"
	_, err := s.Connect().PgConn().CopyTo(s.T.Context(), &dump, "COPY (SELECT "+columns+" FROM outbox ORDER BY n) TO STDOUT")
	s.Check(err)
	_, err = to.Connect().PgConn().CopyFrom(s.T.Context(), &dump, "COPY outbox ("+columns+") FROM STDIN")
	s.Check(err)
	file, err := os.ReadFile(s.Path)
	s.Check(err)
	s.Check(os.WriteFile(s.Path, bytes.ReplaceAll(file, []byte(s.ownDSN()), []byte(to.ownDSN())), 0o600))
	s.DSN = to.DSN
}

// guideCommands returns the commands in the blocks under a heading of docs/guides/moving.md, without `walferry`.
func (s *shop) guideCommands(heading string, want int) (lines []string) {
	page, err := os.ReadFile(repo.Path("docs/guides/moving.md"))
	s.Check(err)
	_, section, _ := strings.Cut(string(page), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, found := range regexp.MustCompile(`(?m)^ +walferry ([^#\n]+)`).FindAllStringSubmatch(section, -1) {
		lines = append(lines, found[1])
	}
	if len(lines) != want {
		s.T.Fatalf("got the commands %q under %q, want %d", lines, heading, want)
	}
	return lines
}

func TestAMoveAfterACompleteDrainPublishesNothing(t *testing.T) {
	t.Parallel()
	for _, audit := range []bool{false, true} {
		t.Run(fmt.Sprint("audit ", audit), func(t *testing.T) {
			t.Parallel()
			s := newShopOn(t, "17", brokers.Kafka)
			s.keys.Database = fmt.Sprint("retain: {max_bytes: 1GiB}, audit: ", audit)
			s.start()
			s.expire()
			s.Write("b1")
			steps := s.guideCommands("Move to another server", 4)
			s.Do(0, steps[0])
			s.Do(0, steps[1], "no row is missing")
			s.stop()
			s.move()
			s.Do(67, "init", "`walferry init --backfill --accept-gap`", "moving.md")
			s.Do(0, steps[2])
			s.stream()
			s.Write("c1")
			// Scripts may still have these two commands in place of the last step.
			s.Do(0, "checkpoint forget "+s.openGap())
			s.Do(0, "settle --assume-delivered")

			s.Do(0, "repair --yes", "no row is missing")
			s.Do(0, "reconcile")
			s.Do(0, "prune --keep 1ms", "deleted 3 rows")
			s.Expect("b1 c1")
		})
	}
}

// The slot has sent all that it had, so only the check of the rows shows that one is missing.
func TestAMoveAfterAnIncompleteDrainLosesNothing(t *testing.T) {
	t.Parallel()
	s := newShopOn(t, "17", brokers.Kafka)
	s.missRow()
	s.Write("b2")
	s.await("b2")
	s.expire()
	steps := s.guideCommands("Move to another server", 4)
	if p := s.Start(strings.Fields(steps[0])...); p.Wait() == 0 {
		t.Fatalf("the check has passed: %s", p.Output())
	}
	s.Do(0, steps[1], "will be published")
	s.stop()
	s.Write("c1")
	s.move()
	said := s.Do(0, s.guideCommands("Continue with one command", 1)[0])
	if !regexp.MustCompile(`(?s)4 rows will be published, and may all be repeats.*published 4 rows`).MatchString(said) {
		t.Errorf("got no count of the repeats before the result: %s", said)
	}
	s.Expect("a1 b1 b2 c1")
}

func TestAFirstBackfillWarnsOfNoRepeats(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Webhook)
	s.configure()
	s.Write("a1")
	if said := s.Do(0, "init --backfill"); strings.Contains(said, "repeat") {
		t.Errorf("got %s", said)
	}
	s.Expect("a1")
}
