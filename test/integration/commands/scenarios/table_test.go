// Package scenarios tests each command of the binary with each source and each broker. A scenario is written once, and a cell is one scenario
// with one source and one broker. Where a command cannot work, the cell tests that it is refused.
//
// A subtest is named SCENARIO/SOURCE-BROKER. RabbitMQ joins with the build tag rabbitmq.
package scenarios

import (
	"slices"
	"strings"
	"testing"
)

// A scenario is what a person does with some commands.
type scenario struct {
	name string
	// commands has a line or more for each command that the scenario is about. A cell must run each of these commands, with any arguments.
	commands []string
	// needs are what a cell must have. In a cell that lacks one, each line of commands must be refused instead.
	needs []need
	play  func(*cell)
}

var table = []scenario{
	{"first steps", []string{"config new", "config validate", "doctor", "init"}, nil, firstSteps},
	{"without servers", []string{"route", "config from-debezium", "version", "help", "completion"}, nil, withoutServers},
	{"special options", []string{"config validate"}, nil, optionsOfKafka},
	{"takeover", []string{"run", "status", "healthcheck", "drop"}, nil, takeover},
	{"another deployment", []string{"drop"}, nil, anotherDeployment},
	{"lost state", []string{"doctor"}, nil, lostState},
	{"adopted slot", []string{"run --until-lsn 0/1"}, []need{positions}, adoptedSlot},
	{"switch", []string{"switch-to-wal"}, []need{polling}, switchToWAL},

	{"pause", []string{"pause", "resume"}, nil, pause},
	{"find", []string{"find"}, nil, find},
	{"tail", []string{"tail"}, []need{following}, tail},
	{"reload", []string{"run"}, nil, reload},
	{"instances", []string{"reload", "status", "doctor"}, nil, instances},
	{"one verdict", []string{"status", "doctor"}, nil, oneVerdict},

	{"halt", []string{"dlq show", "dlq add"}, nil, halt},
	{"parked keys", []string{"dlq list", "dlq retry", "prune"}, nil, parkedKeys},
	{"ignored topics", []string{"audit", "find", "repair", "replay", "prune"}, nil, ignoredTopics},
	{"unwanted topic", []string{"dlq retry", "dlq discard"}, nil, haltAtAnUnwantedTopic},
	{"odd values", []string{"run"}, nil, oddValues},
	{"large letters", []string{"dlq show"}, nil, largeLetters},
	{"oversized rows", []string{"dlq add", "dlq retry"}, nil, oversizedRows},
	{"bad rows", []string{"dlq show", "dlq add", "dlq discard"}, nil, badRows},
	{"namesakes", []string{"dlq discard", "replay"}, nil, namesakes},
	{"purge", []string{"dlq purge"}, nil, purge},
	{"purge by age", []string{"prune"}, nil, purgeByAge},
	{"deleted letters", []string{"prune", "settle"}, nil, deletedLetters},
	{"skip", []string{"dlq skip row/1"}, []need{transactions}, skip},
	{"letters of consumers", []string{"dlq list billing", "dlq replay billing --group billing"}, []need{consuming}, lettersOfConsumers},

	{"checkpoints", []string{"checkpoint show", "checkpoint save a", "checkpoint list", "checkpoint forget a"}, []need{wal}, checkpoints},
	{"replay", []string{
		"replay --from start", "replay --since 1m --until start", "replay --from-table --from start", "replay --from-table --from-lsn 0/1", "replay window",
	}, []need{wal}, replay},
	{"replay of rows", []string{"replay"}, nil, replayOfRows},
	{"replay behind a halt", []string{"replay"}, nil, replayBehindAHalt},
	{"one key", []string{"replay", "find"}, nil, oneKey},
	{"selective replay", []string{"replay --key a --from start"}, []need{wal}, selectiveReplay},
	{"replay before a recovery", []string{"recover"}, []need{wal}, replayBeforeARecovery},
	{"own role", []string{"init", "find", "replay", "prune"}, nil, ownRole},
	{"new header", []string{"reconcile"}, []need{reading}, newHeader},
	{"lost slot", []string{"recover", "recover --dry-run"}, []need{wal}, lostSlot},
	{"repair", []string{"reconcile"}, []need{reading}, repair},
	{"older rows", []string{"settle", "prune"}, nil, olderRows},
	{"audit", []string{"audit", "prune", "repair"}, nil, audit},
	{"shadow", []string{"shadow"}, []need{reading, kafka, wal}, shadow},
}

// The exit codes of `walferry --help`.
const (
	exitUsage   = 64
	exitGap     = 67
	exitDefects = 68
	exitConfig  = 78
)

// A need is something that not every cell has, and how walferry refuses a command without it.
type need struct {
	met  func(*cell) bool
	code int
	says []string
}

func hasWAL(c *cell) bool { return !c.Source.Polls }

var (
	wal          = need{hasWAL, exitConfig, []string{"this needs the WAL", "hint: "}}
	positions    = need{hasWAL, exitUsage, []string{"needs the WAL"}}
	transactions = need{hasWAL, exitUsage, []string{"correct the row"}}
	polling      = need{func(c *cell) bool { return c.Source.Polls }, exitConfig, []string{"source: poll"}}
	reading      = need{func(c *cell) bool { return c.readable }, exitConfig, []string{"reads events back"}}
	kafka        = need{func(c *cell) bool { return c.isKafka }, exitConfig, []string{"this does not work with"}}
	consuming    = need{func(c *cell) bool { return c.consumers }, exitConfig, []string{"reads events back"}}
	following    = need{func(c *cell) bool { return hasWAL(c) || c.readable }, 1, []string{"there is nothing to follow", "walferry find"}}
)

func TestScenarios(t *testing.T) {
	t.Parallel()
	for _, s := range table {
		t.Run(s.name, func(t *testing.T) { inEachCell(t, s.run, s.needs...) })
	}
}

func (s scenario) run(c *cell) {
	c.open()
	if i := slices.IndexFunc(s.needs, func(n need) bool { return !n.met(c) }); i >= 0 {
		c.SetUp()
		for _, line := range s.commands {
			c.Do(s.needs[i].code, line, s.needs[i].says...)
		}
		return
	}
	s.play(c)
	for _, line := range s.commands {
		if !c.HasRun(commandOf(c.T, line)) {
			c.T.Errorf("the scenario has not run `walferry %s`", commandOf(c.T, line))
		}
	}
}

func TestEachCommandHasAScenario(t *testing.T) {
	t.Parallel()
	covered := map[string]bool{}
	for _, s := range table {
		for _, line := range s.commands {
			covered[commandOf(t, line)] = true
		}
	}
	for _, command := range commands(t) {
		if !covered[command] {
			t.Errorf("no scenario is about `walferry %s`", command)
		}
	}
}

// commandOf returns the command of a line, without its arguments.
func commandOf(t *testing.T, line string) (longest string) {
	t.Helper()
	for _, command := range commands(t) {
		if strings.HasPrefix(line+" ", command+" ") && len(command) > len(longest) {
			longest = command
		}
	}
	if longest == "" {
		t.Fatalf("walferry has no command for %q", line)
	}
	return longest
}
