package world

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/testkit/site"
)

// RefuseTopics lets why refuse new topics. It gets their settings as key=value.
func (k *StandIn) RefuseTopics(why func(topic kmsg.CreateTopicsRequestTopic, settings []string) *kerr.Error) {
	Answer(k, func(r *kmsg.CreateTopicsRequest, response *kmsg.CreateTopicsResponse) bool {
		var settings []string
		for _, c := range r.Topics[0].Configs {
			settings = append(settings, c.Name+"="+*c.Value)
		}
		err := why(r.Topics[0], settings)
		if err != nil {
			response.Topics = []kmsg.CreateTopicsResponseTopic{{Topic: r.Topics[0].Topic, ErrorCode: err.Code}}
		}
		return err != nil
	})
}

func (k *StandIn) RefuseSettings(refused ...string) {
	k.RefuseTopics(func(_ kmsg.CreateTopicsRequestTopic, settings []string) *kerr.Error {
		if slices.ContainsFunc(settings, func(s string) bool { return slices.Contains(refused, s) }) {
			return kerr.InvalidConfig
		}
		return nil
	})
}

// RefuseRecords answers the produce requests for which when is true with err.
func (k *StandIn) RefuseRecords(err *kerr.Error, when func(*kmsg.ProduceRequest) bool) *kfake.FaultHandle {
	return k.Cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: err, Count: -1, When: func(r kmsg.Request) bool { return when(r.(*kmsg.ProduceRequest)) }})
}

// StandIn plays a managed Kafka service, for a world with a real Postgres. Its text fields are more YAML for the binary.
type StandIn struct {
	*World
	Cluster *kfake.Cluster

	DSN, Database, Table, Kafka, Rest string
	Env                               []string
}

func NewStandIn(t *testing.T, brokers int, opts ...kfake.Opt) *StandIn {
	t.Helper()
	cluster, err := kfake.NewCluster(append(opts, kfake.NumBrokers(brokers), kfake.DefaultNumPartitions(1))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	return &StandIn{World: Bare(t, Newest(t), "", On(cluster.ListenAddrs()[0])), Cluster: cluster}
}

// Answer lets edit answer the requests of one kind. If it returns false, the cluster answers as Kafka does.
func Answer[Request kmsg.Request, Response kmsg.Response](k *StandIn, edit func(Request, Response) bool) {
	var kind Request
	k.Cluster.ControlKey(kind.Key(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		k.Cluster.KeepControl()
		response := request.ResponseKind()
		return response, nil, edit(request.(Request), response.(Response))
	})
}

// Cli starts a command.
func (k *StandIn) Cli(line string) *Command {
	k.T.Helper()
	file := WriteFile(k.T, fmt.Sprintf(`
databases:
  - {name: shop, dsn: %q, slot: %s, publication: walferry, outbox: [{table: outbox, topic: "%[2]s.{aggregatetype}", %s}], %s}
kafka: {brokers: %q, %s}
admin: {listen: ""}
log: {format: json, level: debug}
%s
`, cmp.Or(k.DSN, k.Cfg.Databases[0].DSN.Reveal()), k.Prefix, k.Table, k.Database, k.Cfg.Kafka.Brokers[0], k.Kafka, k.Rest))
	path := site.Binary(k.T)
	return Start(k.T, "env", slices.Concat(k.Env, []string{path}, strings.Fields(line), []string{"--config", file})...)
}

// Ends runs a command, checks its exit code and that it prints the texts and no secret, and returns all that it has printed.
func (k *StandIn) Ends(line string, code int, texts ...string) string {
	k.T.Helper()
	stdout, stderr := k.Cli(line).Exit(code)
	for _, text := range texts {
		if !strings.Contains(stdout+stderr, text) {
			k.T.Errorf("`walferry %s` does not say %q", line, text)
		}
	}
	k.MustNotSay(stdout+stderr, SecretPassword, SecretKey, "X-Amz-", "auth=Bearer")
	if k.T.Failed() {
		k.T.FailNow()
	}
	return stdout + stderr
}

func (k *StandIn) MustNotSay(output string, texts ...string) {
	k.T.Helper()
	for _, text := range texts {
		if strings.Contains(output, text) {
			k.T.Errorf("the output has %q", text)
		}
	}
}

// CatchUp publishes everything that was written so far.
func (k *StandIn) CatchUp(texts ...string) string {
	k.T.Helper()
	return k.Ends("run --until-lsn "+k.Postgres().WALEnd(), 0, texts...)
}

// AwaitValues waits until the topics of events have exactly these values, separated by spaces. A value that is repeated at once counts once.
func (k *StandIn) AwaitValues(want string) {
	k.T.Helper()
	Await(k.T, "the records "+want, func() error {
		var values []string
		for _, r := range k.Records() {
			values = append(values, string(r.Value))
		}
		if got := strings.Join(slices.Compact(values), " "); got != want {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
}
