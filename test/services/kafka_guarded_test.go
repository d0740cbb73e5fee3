package services

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// guardedKafka is a broker with an authorizer, the policy in testdata/policy, and the automatic creation of topics.
// Its topics inherit limits of time and size.
type guardedKafka struct {
	*servers.Broker
	users atomic.Int32 // how many are taken
}

func newGuardedKafka(t *testing.T) *guardedKafka {
	t.Helper()
	classes := t.TempDir()
	jars := repo.Path(".cache/servers/kafka/lib/*")
	javac := exec.CommandContext(t.Context(), "javac", "-cp", jars, "-d", classes, "testdata/policy/Limits.java")
	if output, err := javac.CombinedOutput(); err != nil {
		t.Fatalf("javac: %v\n%s", err, output)
	}
	var logins strings.Builder
	for i := range 100 {
		fmt.Fprintf(&logins, ` user_u%d="hunter2"`, i+1)
	}
	broker, err := servers.Kafka(t.Context(), servers.KafkaOptions{
		Classes:   classes,
		Listeners: map[string]string{"LOGIN": "SASL_PLAINTEXT"},
		Properties: map[string]string{
			"authorizer.class.name":                       "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
			"listener.name.login.sasl.enabled.mechanisms": "PLAIN",
			"listener.name.login.plain.sasl.jaas.config":  "org.apache.kafka.common.security.plain.PlainLoginModule required" + logins.String() + ";",
			"create.topic.policy.class.name":              "Limits",
			"alter.config.policy.class.name":              "Limits",
			"auto.create.topics.enable":                   "true",
			"log.retention.bytes":                         "1000000000",
		},
	})
	must(t, err)
	t.Cleanup(func() { broker.Close() })
	return &guardedKafka{Broker: broker}
}

// tenant is a stream on a guardedKafka, and a user who has no ACLs at first.
type tenant struct {
	*stream
	t      *testing.T
	broker *guardedKafka
	user   string
}

// run runs a parallel subtest with a new tenant.
func (k *guardedKafka) run(t *testing.T, name string, test func(*tenant)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		test(&tenant{newStreamOn(t, k.Addr(), 1), t, k, fmt.Sprint("u", k.users.Add(1))})
	})
}

// allow grants ACLs such as "READ topic $.dead", in which $ is the name of the stream.
func (u *tenant) allow(acls ...string) {
	u.t.Helper()
	operations := map[string]kadm.ACLOperation{
		"READ": kadm.OpRead, "WRITE": kadm.OpWrite, "CREATE": kadm.OpCreate,
		"DESCRIBE_CONFIGS": kadm.OpDescribeConfigs, "ALTER_CONFIGS": kadm.OpAlterConfigs,
	}
	for _, text := range acls {
		words := strings.Fields(strings.ReplaceAll(text, "$", u.name))
		acl := kadm.NewACLs().Allow("User:" + u.user).AllowHosts().Operations(operations[words[0]])
		acl.ResourcePatternType(kadm.ACLPatternLiteral)
		if words[1] == "group" {
			acl.Groups(words[2])
		} else {
			acl.Topics(words[2])
		}
		created, err := u.admin.CreateACLs(u.t.Context(), acl)
		must(u.t, err)
		must(u.t, created[0].Err)
		eventually(u.t, "the broker has the ACL", func() bool {
			found, err := u.admin.DescribeACLs(u.t.Context(), acl)
			return err == nil && len(found[0].Described) > 0
		})
	}
}

// login returns the options for a client of the user.
func (u *tenant) login() []kgo.Opt {
	return []kgo.Opt{
		kgo.SeedBrokers(u.broker.ListenerAddr("LOGIN")),
		kgo.SASL(plain.Auth{User: u.user, Pass: "hunter2"}.AsMechanism()),
	}
}

// dlq runs `walferry dlq` as the user, and returns its exit code and output.
func (u *tenant) dlq(args ...string) (int, string) {
	u.t.Helper()
	dir := u.t.TempDir()
	path := filepath.Join(dir, "walferry.yaml")
	text := fmt.Sprintf("databases: [{name: d, dsn: 'host=%s dbname=d', slot: s, publication: p, outbox: [{table: t}]}]\n"+
		"kafka: {brokers: '%s', sasl: {mechanism: PLAIN, username: %s, password: hunter2}}", dir, u.broker.ListenerAddr("LOGIN"), u.user)
	must(u.t, os.WriteFile(path, []byte(text), 0o600))
	args = slices.Concat([]string{"dlq"}, args, []string{"-c", path})
	command := site.Launch(u.t, exec.Command(site.Binary(u.t), args...), io.Discard)
	return command.Wait(), command.Output()
}
