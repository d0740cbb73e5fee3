package rights_test

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// newcomer has the default names of all topics, and a user of Kafka that has no ACL yet.
type newcomer struct {
	*shop
	broker *servers.Broker
}

func newNewcomer(t *testing.T) newcomer {
	broker, client := kafkaWithLogins(t)
	s := &shop{Site: site.New(t), user: "u0", kafka: kadm.NewClient(client)}
	s.Configure(`
databases:
  - {name: shop, dsn: '${DSN}', slot: $NAME, publication: p, retain: {max_age: 1h}, outbox: [{table: outbox, on_poison: dead_letter}]}
kafka:
  brokers: ${BROKERS}
  compression: none
  sasl: {mechanism: PLAIN, username: u0, password: hunter2}`)
	s.Env = []string{"DSN=" + s.DSN, "BROKERS=" + broker.ListenerAddr("LOGIN")}
	return newcomer{s, broker}
}

// grantListed runs the commands of the manual with Kafka's own tool.
func (n newcomer) grantListed() {
	page, err := os.ReadFile(repo.Path("docs/guides/kafka.md"))
	n.Check(err)
	joined := strings.NewReplacer("\\\n", "", "User:walferry", "User:"+n.user).Replace(string(page))
	commands := regexp.MustCompile(`(?m)^kafka-acls.sh --bootstrap-server \S+ (.*)`).FindAllStringSubmatch(joined, -1)
	if len(commands) == 0 {
		n.T.Fatal("the manual has no command that grants an ACL")
	}
	for _, command := range commands {
		output, err := n.broker.Tool(n.T.Context(), "org.apache.kafka.tools.AclCommand", strings.Fields(command[1])...)
		if err != nil {
			n.T.Fatalf("%s: %v\n%s", command[0], err, output)
		}
	}
}

// doctorSays returns the output of doctor, without its line breaks and columns.
func (n newcomer) doctorSays() (said string, code int) {
	p := n.Start("doctor")
	code = p.Wait()
	return strings.Join(strings.Fields(p.Output()), " "), code
}

// loseSlot drops the slot of a stopped bridge, and writes a row that no slot has.
func (n newcomer) loseSlot() {
	n.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE active AND database = current_database()")
	n.Exec("SELECT pg_drop_replication_slot($1)", n.Name)
	n.insert(9, "order")
}

func TestTheListedACLsAreEnough(t *testing.T) {
	t.Parallel()
	n := newNewcomer(t)
	n.Env = append(n.Env, "DSN="+n.DSNOf(n.Name)) // the role does not exist yet
	said, _ := n.doctorSays()
	for _, part := range []string{
		"on walferry.checkpoints, and CREATE",
		"on walferry.dead-letters, and CREATE",
		"CREATE, WRITE, READ and DESCRIBE_CONFIGS on these topics",
		"WRITE on transactional IDs",
		"docs/guides/kafka.md#permissions",
	} {
		if !strings.Contains(said, part) {
			t.Errorf("the first doctor does not say %q:\n%s", part, said)
		}
	}
	if first := regexp.MustCompile(`walferry (init|repair) --admin-dsn`).FindString(said); !strings.Contains(first, "init") {
		t.Errorf("the first advice for the role is %q, want init", first)
	}

	n.grantListed()
	n.AwaitDo(0, "init --admin-dsn "+n.DSN)
	n.Do(0, "checkpoint save start")
	n.insert(1, "order")
	n.insert(2, "no such topic")
	n.Do(0, n.until())
	if said, _ := n.doctorSays(); strings.Contains(said, "grant the client") {
		t.Errorf("doctor wants more ACLs:\n%s", said)
	}
	n.Do(0, "replay --from start --topic outbox.event.order", "1 to replay.")
	n.Do(0, "dlq discard 0199c2b0-7c2e-7000-8000-000000000002", "1 discarded")
	n.Do(0, "dlq purge")

	n.loseSlot()
	bridge := n.Run("--recover")
	bridge.AwaitState("streaming")
	n.Do(0, "find 0199c2b0-7c2e-7000-8000-000000000009", "delivered")
	if refused.MatchString(bridge.Output()) || strings.Contains(bridge.Output(), "cannot recover") {
		t.Errorf("the bridge was refused something:\n%s", bridge.Output())
	}
}

func TestPruneWithoutARightOnTheDeadLetters(t *testing.T) {
	t.Parallel()
	n := newNewcomer(t)
	n.Configure(`
databases: [{name: shop, dsn: '${DSN}', slot: $NAME, publication: p, messages: {prefix: outbox}}]
kafka: {brokers: '${BROKERS}', sasl: {mechanism: PLAIN, username: u0, password: hunter2}}`)
	n.allow(n.kafka, kadm.NewACLs().Topics("walferry.checkpoints"), "READ, WRITE, CREATE, CONFIGS")
	n.Do(0, "prune --keep 1d", "no rows to prune")
}

func TestAMissingReadIsKnownBeforeTheIncident(t *testing.T) {
	t.Parallel()
	n := newNewcomer(t)
	events := kadm.NewACLs().Topics("outbox.event.")
	n.allow(n.kafka, events, "WRITE, CREATE, CONFIGS")
	n.allow(n.kafka, kadm.NewACLs().Topics("walferry."), "READ, WRITE, CREATE, CONFIGS")
	n.allow(n.kafka, kadm.NewACLs().TransactionalIDs("walferry"), "WRITE")
	n.Do(0, "init")
	const note = "note repair the client has no right to READ on outbox.event."
	if said, _ := n.doctorSays(); !strings.Contains(said, note+"*") {
		t.Errorf("doctor does not note the right on future topics:\n%s", said)
	}

	bridge := n.Run("--recover")
	bridge.AwaitOutput("--recover cannot recover a lost slot")
	n.insert(1, "order")
	n.CaughtUp()
	said, codeWithout := n.doctorSays()
	if !strings.Contains(said, note+"order") {
		t.Errorf("doctor does not note the right:\n%s", said)
	}
	n.allow(n.kafka, events, "READ")
	if said, code := n.doctorSays(); code != codeWithout || strings.Contains(said, note) {
		t.Errorf("with the right, doctor exits with %d, and without it with %d:\n%s", code, codeWithout, said)
	}

	bridge.Stop()
	_, err := n.kafka.DeleteACLs(t.Context(), events)
	n.Check(err)
	n.loseSlot()
	site.Await(t, "the refusal", func() error {
		if said, _ := n.doctorSays(); !strings.Contains(said, note) {
			return errors.New(said)
		}
		return nil
	})
	n.Do(1, "repair --yes", "hint: grant the client READ")
}

func TestPruneWithoutARightOnTheSchemaOfTheState(t *testing.T) {
	t.Parallel()
	s := site.On(t, site.Postgres(t, servers.PostgresOptions{}))
	const file = `
databases: [{name: shop, dsn: '%s', slot: $NAME, publication: p, messages: {prefix: outbox}}]
sink: {file: events}
state: {store: postgres}`
	s.Configure(fmt.Sprintf(file, s.DSN))
	s.Do(0, "init")
	s.Exec("CREATE ROLE pruner LOGIN")
	s.Configure(fmt.Sprintf(file, strings.Replace(s.DSN, "//postgres@", "//pruner@", 1)))
	s.Do(0, "prune --keep 1d", "no rows to prune")

	s.Exec(`GRANT USAGE ON SCHEMA walferry_state TO pruner; GRANT SELECT ON ALL TABLES IN SCHEMA walferry_state TO pruner;
		REVOKE SELECT ON walferry_state.dead_letters FROM pruner; GRANT UPDATE ON walferry_state.dead_letters TO pruner`)
	s.Do(0, "prune --keep 1d", "no rows to prune")
}
