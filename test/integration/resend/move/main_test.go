// Package move tests how a deployment continues after an upgrade or a move of Postgres, which gives it another cluster.
package move

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/ledger"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

const (
	continueCommand = "init --backfill --accept-gap"

	exitRefused = 67
	exitUnsent  = 68
)

// outboxSQL is the table that `walferry init` creates, but with partitions by id, as the manual has them.
const outboxSQL = `CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL,
		payload jsonb, walferry_order timestamptz DEFAULT clock_timestamp()) PARTITION BY RANGE (id);
	CREATE TABLE rest PARTITION OF outbox DEFAULT`

// deadLetters turns a row with the padding tooLarge into a dead letter. Tests raise the limit, and the totals would begin anew if it were
// below 512 KiB.
var deadLetters = site.Keys{Sink: "max_record: 560KiB", Table: "on_poison: dead_letter"}

// shop is a deployment with the audit. It has a server of its own, because a new slot waits for the transactions of all databases.
type shop struct {
	*site.Deployment
	destination destination
	pg          *servers.PG // the server that has the database now
	bridge      *site.Process

	// A change of these keys takes effect at the next call of configure or start, or with a move.
	audit, poison, keys site.Keys

	written  ledger.Ledger[site.Event]
	expired  []site.Event // the deliveries whose records the broker has deleted
	attached int          // the number of partitions that attach has made
}

// withEach runs a test with a new shop for each destination.
func withEach(t *testing.T, test func(*shop)) {
	t.Parallel()
	for _, to := range destinations {
		t.Run(to.name, func(t *testing.T) {
			t.Parallel()
			test(newShop(t, to))
		})
	}
}

// newShop returns a shop whose outbox is partitioned and empty. Nothing is set up yet.
func newShop(t *testing.T, to destination) *shop {
	return newShopOn(t, site.Postgres(t, servers.PostgresOptions{}), to)
}

func newShopOn(t *testing.T, pg *servers.PG, to destination) *shop {
	at := site.On(t, pg)
	at.Exec(outboxSQL)
	return &shop{
		Deployment:  &site.Deployment{Site: at, Source: site.WAL, Broker: to.broker(at)},
		destination: to,
		pg:          pg,
		audit:       site.Keys{Database: "audit: true"},
		poison:      deadLetters,
	}
}

func (s *shop) configure() { s.Use(s.audit, s.poison, s.keys) }

// start sets the deployment up, and runs its bridge.
func (s *shop) start() {
	s.T.Helper()
	s.SetUp(s.audit, s.poison, s.keys)
	s.stream()
}

func (s *shop) stream() {
	s.T.Helper()
	s.bridge = s.Run()
	s.bridge.AwaitState("streaming")
}

// stop ends the bridge in order.
func (s *shop) stop() {
	s.T.Helper()
	s.bridge.Stop()
	s.awaitIdleSlots()
}

func (s *shop) kill() {
	s.T.Helper()
	s.bridge.Kill()
	s.awaitIdleSlots()
}

func (s *shop) awaitIdleSlots() {
	s.T.Helper()
	s.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active AND slot_name LIKE $1", s.Name+"%")
}

// resume runs the one command that follows a move, and then a bridge until that has caught up. It returns the command's output.
func (s *shop) resume() (said string) {
	s.T.Helper()
	command := s.Start(strings.Fields(continueCommand)...)
	command.Exit(0)

	s.stream()
	s.CaughtUp()
	return command.Output()
}

// verdict is the result of `walferry audit`.
type verdict struct {
	Verified int `json:"verified_rows"`
	Unknown  int `json:"unknown_rows"`
	Unsent   int `json:"unsent_rows"`
	Changed  int `json:"changed_rows"`
}

// verdict runs the audit of the only database, which must end with this exit code.
func (s *shop) verdict(code int) verdict {
	s.T.Helper()
	var all []verdict
	s.Check(json.Unmarshal([]byte(s.Do(code, "audit --json")), &all))
	return all[0]
}

// expectVerified requires that the audit verifies each row of the outbox. Nobody may write meanwhile.
func (s *shop) expectVerified() {
	s.T.Helper()
	want := verdict{Verified: s.count("true")}
	if got := s.verdict(0); got != want {
		s.T.Fatalf("the audit has found %+v, want %+v", got, want)
	}
}

// count returns how many rows of the outbox meet a condition.
func (s *shop) count(condition string) (rows int) {
	s.T.Helper()
	_, err := fmt.Sscan(s.Query("SELECT count(*) FROM outbox WHERE "+condition), &rows)
	s.Check(err)
	return rows
}

// openLetters returns the ids of the open dead letters.
func (s *shop) openLetters() (ids []string) {
	s.T.Helper()
	letters := json.NewDecoder(strings.NewReader(s.Do(0, "dlq list --json")))
	for letters.More() {
		var letter struct{ ID string }
		s.Check(letters.Decode(&letter))
		ids = append(ids, letter.ID)
	}
	return ids
}
