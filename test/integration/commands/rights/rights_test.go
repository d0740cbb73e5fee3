// Package rights_test runs the commands with exactly the rights that docs/reference/permissions.md gives them, on a Kafka that checks rights.
package rights_test

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

func page(t *testing.T) string {
	text, err := os.ReadFile(repo.Path("docs/guides/security.md"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// shop is a site on which an administrator has run walferry: e1 is delivered, and e2 is a dead letter. Its commands are the administrator's, except
// those of limited.
type shop struct {
	*site.Site
	user   string             // in Kafka
	kafka  *kadm.Client       // the administrator's
	writes []*kadm.ACLBuilder // where the user may write
}

const configuration = `
databases:
  - name: $NAME
    dsn: ${DSN}
    slot: $NAME
    publication: $NAME
    retain: {max_age: 1h}
    outbox: [{table: outbox, topic: '$NAME.event.{aggregatetype}', allowed_topics: ['${ALLOWED}'], on_poison: '${POISON}'}]
kafka:
  brokers: ${BROKERS}
  sasl: {mechanism: PLAIN, username: '${KAFKA_USER}', password: hunter2}
  dead_letter_topic: $NAME.dead
checkpoint: {topic: $NAME.checkpoints, interval: 100ms}
`

func (s *shop) insert(id int, kind string) {
	s.Exec(`INSERT INTO outbox VALUES ($1, $2, 'private-key', 'Placed', '"private-payload"')`, fmt.Sprintf("0199c2b0-7c2e-7000-8000-%012d", id), kind)
}

func (s *shop) until() string { return "run --until-lsn " + s.Query("SELECT pg_current_wal_lsn()") }

func (s *shop) streaming() *site.Process {
	p := s.Run()
	p.AwaitState("streaming")
	return p
}

// halted starts a bridge that halts, and returns it with the position of the event.
func (s *shop) halted() (*site.Process, string) {
	s.Env = append(s.Env, "POISON=halt")
	s.insert(3, "no such topic")
	p := s.Run()
	p.AwaitState("failed")
	var position string
	site.Await(s.T, "the halt to be stored", func() error {
		show := s.Start("dlq", "show")
		show.Wait()
		if position = regexp.MustCompile(`\d+/\d+/[0-9A-F]+/[0-9A-F]+/\d+`).FindString(show.Stdout()); position == "" {
			return errors.New(show.Output())
		}
		return nil
	})
	return p, position
}

var refused = regexp.MustCompile(`(?i)authoriz|permission denied|hunter2`)

// limited runs a command with the rights under test. It must succeed, say each of the parts, and not meet a refusal on its way.
func (s *shop) limited(line string, parts ...string) {
	s.T.Helper()
	admin := s.Env
	s.Env = append(admin[:len(admin):len(admin)], "DSN="+s.DSNOf(s.Name), "KAFKA_USER="+s.user)
	p := s.Start(strings.Fields(line)...)
	s.Env = admin
	p.Exit(0, parts...)
	if refused.MatchString(p.Output()) {
		s.T.Errorf("%s was refused something", line)
	}
}

// rehearsed is limited, after dry runs. These must report it if any one of the rights to write is taken away, and succeed with all.
func (s *shop) rehearsed(line, plan string, parts ...string) {
	s.T.Helper()
	admin := s.Env
	s.Env = append(slices.Clip(admin), "DSN="+s.DSNOf(s.Name), "KAFKA_USER="+s.user)
	code := 1
	if strings.HasPrefix(line, "repair") { // it only warns
		code = 0
	}
	for _, acls := range s.writes {
		_, err := s.kafka.DeleteACLs(s.T.Context(), acls.Operations(kadm.OpWrite))
		s.Check(err)
		s.AwaitDo(code, line+" --dry-run", "uthoriz")
		_, err = s.kafka.CreateACLs(s.T.Context(), acls)
		s.Check(err)
		site.Await(s.T, "the right to return", func() error {
			if strings.Contains(s.AwaitDo(0, line+" --dry-run", plan), "uthoriz") {
				return errors.New("the dry run still warns")
			}
			return nil
		})
	}
	s.Env = admin
	s.limited(line, parts...)
}

// uses has the rows of the table, each with a use of the command that has work to do.
func uses() map[string]func(*shop) {
	return map[string]func(*shop){
		"run": func(s *shop) { s.insert(3, "order"); s.insert(4, "invoice"); s.limited(s.until(), `"events":`) },
		"init": func(s *shop) {
			s.Do(0, "drop --yes")
			s.Exec("CREATE PUBLICATION " + s.Name + " FOR TABLE outbox")
			s.limited("init --no-backfill", "created slot")
		},
		"status":          func(s *shop) { s.streaming(); s.limited("status") },
		"doctor":          func(s *shop) { s.streaming(); s.doctor() },
		"find":            func(s *shop) { s.limited("find 0199c2b0-7c2e-7000-8000-000000000001", "delivered", "offset") },
		"tail":            func(s *shop) { s.limited("tail --since 1h --count 1", "private-payload") },
		"checkpoint show": func(s *shop) { s.limited("checkpoint show") },
		"checkpoint save": func(s *shop) { s.limited("checkpoint save other") },
		"pause":           func(s *shop) { p := s.streaming(); s.limited("pause"); p.AwaitState("paused") },
		"resume":          func(s *shop) { p := s.streaming(); s.Do(0, "pause"); s.limited("resume"); p.AwaitState("streaming") },
		"dlq show": func(s *shop) {
			s.limited("dlq show", "allowed_topics")
			_, at := s.halted()
			s.limited("dlq show", at)
		},
		"reload":              func(s *shop) { s.streaming(); s.limited("reload", "unchanged") },
		"dlq list":            func(s *shop) { s.limited("dlq list", "allowed_topics") },
		"dlq add":             func(s *shop) { p, at := s.halted(); s.limited("dlq add " + at); p.AwaitState("streaming") },
		"dlq retry":           func(s *shop) { s.Env = append(s.Env, "ALLOWED=*"); s.limited("dlq retry") },
		"replay":              func(s *shop) { s.rehearsed("replay --from start", "would", "1 to replay.") },
		"replay --from-table": func(s *shop) { s.rehearsed("replay --from-table", "would", "1 to replay.") },
		"recover": func(s *shop) {
			s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
			s.insert(3, "order")
			s.rehearsed("recover", "would", "published 1 row")
		},
		"reconcile": func(s *shop) { s.withoutLetter(); s.streaming(); s.limited("reconcile") },
		"reconcile --repair": func(s *shop) {
			s.withoutLetter()
			s.Do(0, "drop --yes")
			s.insert(3, "order")
			s.Do(0, "init --accept-gap") // unlike --no-backfill, it leaves the older row to a repair
			s.streaming()
			s.limited("reconcile --repair", "repaired")
		},
		"repair": func(s *shop) {
			s.withoutLetter()
			s.Do(0, "drop --yes")
			s.insert(3, "order")
			s.Do(0, "init --accept-gap")
			s.streaming()
			s.rehearsed("repair --yes", "1 row will be published", "published 1 row")
		},
		"settle": func(s *shop) {
			s.Do(0, "drop --yes")
			s.Do(0, "init --no-backfill")
			s.streaming()
			s.limited("settle --assume-delivered")
		},
		"prune": func(s *shop) {
			s.streaming()
			s.limited("prune --keep 1ms --dry-run")
			s.limited("prune --keep 1ms")
			s.AwaitQuery("1", "SELECT count(*) FROM outbox")
			s.Do(0, "dlq discard 0199c2b0-7c2e-7000-8000-000000000002")
			s.limited("prune --keep 1ms") // it may not purge
			s.Do(0, "dlq purge", "of 1 closed")
		},
		"dlq discard": func(s *shop) { s.limited("dlq discard 0199c2b0-7c2e-7000-8000-000000000002", "1 discarded") },
		"dlq purge": func(s *shop) {
			s.Env = append(s.Env, "ALLOWED=*")
			s.Do(0, "dlq retry")
			s.limited("dlq purge")
		},
		"drop": func(s *shop) { s.limited("drop --yes"); s.AwaitQuery("0", "SELECT count(*) FROM pg_publication") },
	}
}

func (s *shop) withoutLetter() { s.Exec("DELETE FROM outbox WHERE aggregatetype = 'invoice'") }

// doctor has warnings about the servers of a test. It must have no others with the rights under test.
func (s *shop) doctor() {
	admin := s.Start("doctor")
	admin.Wait()
	s.Env = append(s.Env, "DSN="+s.DSNOf(s.Name), "KAFKA_USER="+s.user)
	p := s.Start("doctor")
	p.Wait()
	problems := regexp.MustCompile(`(?m)^\W*(error|warn\w*)`)
	if got, want := problems.FindAllString(p.Output(), -1), problems.FindAllString(admin.Output(), -1); len(got) > len(want) || !strings.Contains(p.Output(), "retention slot") {
		s.T.Errorf("got %q, want %q", got, want)
	}
}

// kafkaWithLogins starts a broker with a user for each row of needs, and returns it with the administrator's client.
func kafkaWithLogins(t *testing.T) (*servers.Broker, *kgo.Client) {
	logins := `org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="hunter2"`
	for i := range needs {
		logins += fmt.Sprintf(` user_u%d="hunter2"`, i)
	}
	broker, err := servers.Kafka(t.Context(), servers.KafkaOptions{
		Listeners: map[string]string{"LOGIN": "SASL_PLAINTEXT"},
		Properties: map[string]string{
			"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS;User:admin",
			"listener.name.login.sasl.enabled.mechanisms": "PLAIN", "listener.name.login.plain.sasl.jaas.config": logins + ";",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = broker.Close() })
	client, err := kgo.NewClient(kgo.SeedBrokers(broker.Addr()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return broker, client
}

func TestAHiddenTopicCastsDoubtOnlyOnItsRows(t *testing.T) {
	broker, client := kafkaWithLogins(t)
	s := &shop{Site: site.On(t, site.Postgres(t, servers.PostgresOptions{})), user: "u0", kafka: kadm.NewClient(client)}
	s.Configure(configuration)
	s.Env = []string{"DSN=" + s.DSN, "BROKERS=" + broker.ListenerAddr("LOGIN"), "KAFKA_USER=admin", "ALLOWED=*", "POISON=halt"}
	s.Do(0, "init")
	s.insert(1, "order")
	s.insert(2, "invoice")
	s.Do(0, s.until())
	s.allow(s.kafka, kadm.NewACLs().Topics(s.Name+".event.order", s.Name+".checkpoints", s.Name+".dead").TransactionalIDs("walferry"), "ALL")
	s.Env = append(s.Env, "KAFKA_USER="+s.user)
	bridge := s.streaming()
	s.Do(0, "prune --keep 1ms", "may not describe topic "+s.Name+".event.invoice", "deleted 1 row")
	s.AwaitQuery("invoice", "SELECT aggregatetype FROM outbox")
	if strings.Contains(bridge.Output(), "lost events") {
		t.Errorf("the bridge has raised an alarm: %s", bridge.Output())
	}

	topic := s.Name + ".event.invoice"
	advice := "first restore walferry's permissions on topic " + topic
	s.Do(0, "prune --keep 1ms", advice)
	s.Start("doctor").AwaitOutput(advice)
	acls := kadm.NewACLs().Topics(topic)
	grant := func() { s.allow(s.kafka, acls, "READ, WRITE, CONFIGS") }
	revoke := func() {
		_, err := s.kafka.DeleteACLs(t.Context(), acls)
		s.Check(err)
	}
	grant()
	s.Do(0, "prune --keep 1ms --dry-run", "would delete 1 row")

	// A repair may not create the topic again.
	_, err := s.kafka.DeleteTopic(t.Context(), topic)
	s.Check(err)
	s.AwaitDo(0, "repair --dry-run", "1 row will be published", "warning: a real repair may fail", "CREATE")

	// The runbook's steps for a retired topic whose ACLs were removed too early.
	revoke()
	s.AwaitDo(1, "reconcile", "TOPIC_AUTHORIZATION_FAILED")
	s.Do(0, "settle --assume-delivered")
	grant()
	s.Do(0, "settle --assume-delivered")
	s.Do(0, "repair --yes", "no row is missing")
	s.Do(0, "prune --keep 1ms", "deleted 1 row")
	revoke()
	s.Do(0, "repair --yes", "no row is missing")
	s.Do(0, "reconcile")
}

func TestEachCommandWorksWithItsRights(t *testing.T) {
	if len(needs) != len(uses()) {
		t.Fatalf("got %d rows in needs, want %d", len(needs), len(uses()))
	}
	broker, client := kafkaWithLogins(t)
	pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"max_replication_slots": "100", "max_wal_senders": "100", "max_connections": "300"}})
	for i, row := range needs {
		t.Run(row.command, func(t *testing.T) {
			t.Parallel()
			admin := kadm.NewClient(client)
			s := &shop{Site: site.On(t, pg), user: fmt.Sprint("u", i), kafka: admin}
			s.Configure(configuration)
			s.Env = []string{"DSN=" + s.DSN, "BROKERS=" + broker.ListenerAddr("LOGIN"), "KAFKA_USER=admin", "ALLOWED=*.order", "POISON=dead_letter"}
			s.Do(0, "init")
			s.Do(0, "checkpoint save start")
			s.insert(1, "order")
			s.insert(2, "invoice")
			s.Do(0, s.until())
			_, err := admin.CreateTopics(t.Context(), 1, 1, nil, s.Name+".event.invoice", "replay."+s.Name+".event.order")
			s.Check(err)
			s.grantInPostgres(row.postgres)
			s.allow(admin, kadm.NewACLs().Topics(s.Name+".event.", "replay."+s.Name+".event."), row.events)
			s.allow(admin, kadm.NewACLs().Topics(s.Name+".checkpoints"), row.checkpoints)
			s.allow(admin, kadm.NewACLs().Topics(s.Name+".dead"), row.deadLetters)
			s.allow(admin, kadm.NewACLs().TransactionalIDs("walferry"), row.transactions)
			uses()[row.command](s)
		})
	}
}

func (s *shop) grantInPostgres(rights string) {
	s.Exec("CREATE ROLE " + s.Name)
	for right := range strings.SplitSeq(rights, ", ") {
		switch right {
		case "-":
		case "LOGIN", "REPLICATION":
			s.Exec("ALTER ROLE " + s.Name + " " + right)
		case "OWNER":
			s.Exec("ALTER PUBLICATION " + s.Name + " OWNER TO " + s.Name)
		default:
			s.Exec("GRANT " + right + " ON outbox TO " + s.Name)
		}
	}
	if rights != "-" {
		s.Exec("ALTER ROLE " + s.Name + " LOGIN")
	}
}

// allow creates ACLs for the prefixes in acls, and waits until the broker knows them.
func (s *shop) allow(admin *kadm.Client, acls *kadm.ACLBuilder, rights string) {
	if rights == "-" {
		return
	}
	if strings.Contains(rights, "WRITE") {
		s.writes = append(s.writes, acls)
	}
	var operations []kadm.ACLOperation
	for right := range strings.SplitSeq(rights, ", ") {
		operation, err := kmsg.ParseACLOperation(strings.Replace(right, "CONFIGS", "DESCRIBE_CONFIGS", 1))
		s.Check(err)
		operations = append(operations, operation)
	}
	acls.ResourcePatternType(kadm.ACLPatternPrefixed).Operations(operations...).Allow("User:" + s.user).AllowHosts()
	_, err := admin.CreateACLs(s.T.Context(), acls)
	s.Check(err)
	site.Await(s.T, "the ACLs", func() error {
		found, err := admin.DescribeACLs(s.T.Context(), acls)
		for _, r := range found {
			if len(r.Described) == 0 {
				err = errors.New("one is missing")
			}
		}
		return err
	})
}
