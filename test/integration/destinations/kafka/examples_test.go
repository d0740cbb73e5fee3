package kafka

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// People deploy the examples directly, so an upgrade replaces the binary and the file at once. The chart runs init
// before that. With the manifest, a person may run it later.
func TestAnUpgradeOfTheExamples(t *testing.T) {
	t.Parallel()
	const release = "72e1db4f" // 0.7.0
	former := site.Release(t, release)
	for path, initFirst := range map[string]bool{"deploy/helm/example.yaml": true, "deploy/kubernetes/walferry.yaml": false} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			s := site.On(t, site.Postgres(t, servers.PostgresOptions{}))
			broker, _ := brokers.BreakableKafka(s)
			use := func(example []byte, err error) {
				s.Check(err)
				file := regexp.MustCompile(`(?s)\n( +)databases:.*kafka:9092\n( +compression: \w+)?`).FindStringSubmatch(string(example))
				s.Configure(strings.NewReplacer("\n"+file[1], "\n", "kafka:9092", broker.Address(),
					"dsn_file: /run/secrets/walferry/dsn", "dsn: '"+s.DSNOf("walferry")+"'").Replace(file[0]) + "\n")
			}
			publish := func(value string) {
				s.Exec(site.InsertOutbox, "a", value)
				s.Do(0, "run --until-lsn "+s.Query("SELECT pg_current_wal_lsn()::text"))
			}
			initialize := "init --admin-dsn " + s.DSN

			s.Binary = former
			use(exec.Command("git", "show", release+":"+path).Output())
			s.Do(0, initialize)
			publish("1")
			s.Exec(site.InsertOutbox, "a", "2")

			s.Binary = ""
			use(os.ReadFile(repo.Path(path)))
			if initFirst {
				s.Do(0, initialize, "created slot walferry_retain")
			}
			publish("3")
			s.Do(0, initialize)
			s.Do(0, "checkpoint save upgraded")
			publish("4")
			s.Do(0, "replay --from upgraded", "replayed 1 event")
			s.Run().AwaitState("streaming")
			for _, cure := range []string{"ALTER TABLE", "CREATE INDEX"} { // that table lacks the time column of today's example
				s.Exec(regexp.MustCompile(cure + `[^;]*;`).FindString(s.Do(1, "doctor", cure)))
			}
			s.Do(0, "audit")
			s.Do(0, "reconcile")
			s.Do(0, "repair --yes")

			var got []string
			brokers.ReadKafka(t, []string{broker.Address()}, brokers.Topic("outbox.event.order"), func(r *kgo.Record) {
				got = append(got, string(r.Value))
			})
			if want := []string{"1", "2", "3", "4"}; !slices.Equal(got, want) {
				t.Errorf("got the events %v, want %v", got, want)
			}
		})
	}
}
