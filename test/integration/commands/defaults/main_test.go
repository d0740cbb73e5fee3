// Package defaults tests that a deployment with the file of `walferry config new` needs no care.
package defaults

import (
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

const (
	exitUnsent = 68

	activeKeep = "\n    keep: 7d #"
	activeTime = "\n        time_column: walferry_order #"
)

var audited = site.Keys{Database: "audit: true"}

type shop struct{ *site.Deployment }

func newShop(t *testing.T) shop {
	s := site.New(t)
	return shop{&site.Deployment{Site: s, Source: site.WAL, Broker: brokers.Kafka(s)}}
}

// newFile returns the output of `walferry config new`, and what it has said beside that.
func (s shop) newFile(flags ...string) (file, said string) {
	s.T.Helper()
	command := s.Start(append([]string{"config", "new", "-c", "-", "--dsn", s.DSN, "--brokers", s.Broker.Address(), "--topic", s.Name + ".{aggregatetype}"}, flags...)...)
	command.Exit(0)
	return command.Stdout(), command.Stderr()
}

// useNewFile writes the file of `walferry config new`, with pairs of replacements. Its slot, its state and its port are the test's own.
func (s shop) useNewFile(replacements ...string) {
	s.T.Helper()
	file, _ := s.newFile()
	file, _, _ = strings.Cut(file, "admin:")
	file = strings.NewReplacer("slot: walferry_", "slot: ", "\nkafka:\n", "\nkafka:\n  dead_letter_topic: $NAME-dead\n").Replace(file)
	s.Configure(strings.NewReplacer(replacements...).Replace(file) + "checkpoint: {interval: 100ms, topic: $NAME-state}\n")
}

// edit changes the file, with pairs of replacements.
func (s shop) edit(replacements ...string) {
	s.T.Helper()
	file, err := os.ReadFile(s.Path)
	s.Check(err)
	s.Configure(strings.NewReplacer(replacements...).Replace(string(file)))
}

func (s shop) stream() *site.Process {
	s.T.Helper()
	bridge := s.Run()
	bridge.AwaitState("streaming")
	return bridge
}

// randomID is what many ORMs write.
const randomID = "gen_random_uuid()"

// uuidv7 returns the SQL for an id that was made so long ago.
func uuidv7(age string) string { return "uuidv7(-interval '" + age + "')" }

// fill inserts rows of one age. id is SQL.
func (s shop) fill(table string, rows int, id, age string) {
	s.T.Helper()
	s.Exec("INSERT INTO "+table+" (id, aggregatetype, aggregateid, type, payload, walferry_order) "+
		"SELECT "+id+", 'order', 'a', 'placed', '1', clock_timestamp() - $2::text::interval FROM generate_series(1, $1::int)", rows, age)
}

func (s shop) expectRows(table, want string) {
	s.T.Helper()
	if got := s.Query("SELECT count(*) FROM " + table); got != want {
		s.T.Errorf("got %s rows in %s, want %s", got, table, want)
	}
}
