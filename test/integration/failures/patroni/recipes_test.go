//go:build patroni

package patroni

import (
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/walferry/walferry/internal/testkit/repo"
)

const guide = "high-availability.md"

var retain = fmt.Sprintf("retain: {max_bytes: %dMiB, max_age: 24h}", retainMiB)

// blocks returns the blocks of code in a section of a guide, which must have that many.
func (s *stack) blocks(page, heading string, want int) (blocks []string) {
	s.T.Helper()
	text, err := os.ReadFile(repo.Path("docs/guides/" + page))
	s.Check(err)
	_, section, _ := strings.Cut(string(text), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	for _, match := range regexp.MustCompile("(?s)(\n *)```\\w+(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, strings.TrimSpace(strings.ReplaceAll(match[2], match[1], "\n")))
	}
	if len(blocks) != want {
		s.T.Fatalf("%s has %d blocks under %q, want %d", page, len(blocks), heading, want)
	}
	return blocks
}

// configure writes walferry's file, with the guide's DSN and more keys of the database.
func (s *stack) configure(keys ...string) {
	addresses := strings.NewReplacer("haproxy:5000", s.cluster.PrimaryAddr(), "haproxy:5001", s.cluster.ReplicaAddr())
	dsn := addresses.Replace(s.blocks(guide, "One address for the primary", 1)[0])
	s.Configure(fmt.Sprintf(`
kafka: {brokers: [%s], topics: {partitions: 3}}
databases:
  - name: shop
    %s
    password: unchecked
    slot: $NAME
    publication: $NAME
    outbox: [{table: outbox, topic: '$NAME.{aggregatetype}', order_column: walferry_order}]
    audit: true
    keep: 1m
    %s`, s.Broker.Address(), dsn, strings.Join(keys, "\n    ")))
}

func (s *stack) followRecipeFrom17() {
	steps := s.blocks(guide, "Patroni with Postgres 17 and later", 2)
	script, err := s.cluster.InstallScript("drop-old-slots", steps[0])
	s.Check(err)
	s.editConfig(strings.ReplaceAll(steps[1], "/etc/patroni/drop-old-slots", script))
	s.configure(retain)
	s.start()
}

func (s *stack) followRecipeBefore17() {
	steps := s.blocks(guide, "Patroni before Postgres 17", 3)
	s.patroniCopies = true
	s.editConfig(steps[0])
	s.configure(steps[1])
	s.start()
	s.editConfig(steps[2])
}
