package integration

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// standIn plays a managed Kafka service, for a world with a real Postgres. Its text fields are more YAML for the binary.
type standIn struct {
	*world
	cluster *kfake.Cluster

	dsn, database, table, kafka, rest string
	env                               []string
}

func newStandIn(t *testing.T, brokers int, opts ...kfake.Opt) *standIn {
	t.Helper()
	cluster, err := kfake.NewCluster(append(opts, kfake.NumBrokers(brokers), kfake.DefaultNumPartitions(1))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	return &standIn{world: bareWorld(t, newest(t), "", on(cluster.ListenAddrs()[0])), cluster: cluster}
}

// answer lets edit answer the requests of one kind. If it returns false, the cluster answers as Kafka does.
func answer[Request kmsg.Request, Response kmsg.Response](k *standIn, edit func(Request, Response) bool) {
	var kind Request
	k.cluster.ControlKey(kind.Key(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		k.cluster.KeepControl()
		response := request.ResponseKind()
		return response, nil, edit(request.(Request), response.(Response))
	})
}

// cli starts a command.
func (k *standIn) cli(line string) *command {
	k.t.Helper()
	file := writeFile(k.t, fmt.Sprintf(`
databases:
  - {name: shop, dsn: %q, slot: %s, publication: walferry, outbox: [{table: outbox, topic: "%[2]s.{aggregatetype}", %s}], %s}
kafka: {brokers: %q, %s}
admin: {listen: ""}
log: {format: json, level: debug}
%s
`, cmp.Or(k.dsn, k.cfg.Databases[0].DSN.Reveal()), k.prefix, k.table, k.database, k.cfg.Kafka.Brokers[0], k.kafka, k.rest))
	path, err := binary()
	if err != nil {
		k.t.Fatal(err)
	}
	return start(k.t, "env", slices.Concat(k.env, []string{path}, strings.Fields(line), []string{"--config", file})...)
}

// ends runs a command, checks its exit code and that it prints the texts and no secret, and returns all that it has printed.
func (k *standIn) ends(line string, code int, texts ...string) string {
	k.t.Helper()
	stdout, stderr := k.cli(line).exit(code)
	for _, text := range texts {
		if !strings.Contains(stdout+stderr, text) {
			k.t.Errorf("`walferry %s` does not say %q", line, text)
		}
	}
	if k.mustNotSay(stdout+stderr, secretPassword, secretKey, "X-Amz-", "auth=Bearer"); k.t.Failed() {
		k.t.FailNow()
	}
	return stdout + stderr
}

func (k *standIn) mustNotSay(output string, texts ...string) {
	k.t.Helper()
	for _, text := range texts {
		if strings.Contains(output, text) {
			k.t.Errorf("the output has %q", text)
		}
	}
}

// awaitOneOf waits until the command has logged one of the texts.
func (c *command) awaitOneOf(texts ...string) {
	c.t.Helper()
	await(c.t, "a line of the log", func() error {
		if log := c.stderr.String(); !slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(log, text) }) {
			return fmt.Errorf("none has %q", texts)
		}
		return nil
	})
}

// catchUp publishes everything that was written so far.
func (k *standIn) catchUp(texts ...string) string {
	k.t.Helper()
	return k.ends("run --until-lsn "+k.walEnd(), 0, texts...)
}

// awaitValues waits until the topics of events have exactly these values, separated by spaces. A value that is repeated at once counts once.
func (k *standIn) awaitValues(want string) {
	k.t.Helper()
	await(k.t, "the records "+want, func() error {
		var values []string
		for _, r := range k.records() {
			values = append(values, string(r.Value))
		}
		if got := strings.Join(slices.Compact(values), " "); got != want {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
}
