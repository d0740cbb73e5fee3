//go:build mirrormaker

package mirror

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// oneBroker is all that is added to the guide's settings.
const oneBroker = `
replication.factor = 1
checkpoints.topic.replication.factor = 1
heartbeats.topic.replication.factor = 1
offset-syncs.topic.replication.factor = 1
offset.storage.replication.factor = 1
status.storage.replication.factor = 1
config.storage.replication.factor = 1
`

func (s *shop) startMirrorMaker() *site.Process {
	if _, err := os.Stat(repo.Path(".cache/mirrormaker/installed")); err != nil {
		s.T.Fatalf("run `make mirrormaker`: %v", err)
	}
	_, settings, _ := strings.Cut(s.section("Set up MirrorMaker"), "```properties\n")
	settings, _, _ = strings.Cut(settings, "```")
	settings = strings.NewReplacer("old-kafka:9092", s.old.Addr(), "new-kafka:9092", s.new.Addr()).Replace(settings)
	path := filepath.Join(s.Dir, "mirror.properties")
	s.Check(os.WriteFile(path, []byte(settings+oneBroker), 0o600))

	java := "java"
	if home := os.Getenv("JAVA_HOME"); home != "" {
		java = filepath.Join(home, "bin", "java")
	}
	cmd := exec.Command(java, "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Djava.io.tmpdir="+s.Dir,
		"-cp", repo.Path(".cache/servers/kafka/lib/*")+":"+repo.Path(".cache/mirrormaker/*"), "org.apache.kafka.connect.mirror.MirrorMaker", path)
	return site.Launch(s.T, cmd, &site.Transcript{})
}

// awaitMirror waits until the new cluster has the last record that each partition of a topic has now.
func (s *shop) awaitMirror(mirrorMaker *site.Process, topic string) {
	last := map[int32]*kgo.Record{}
	for _, r := range s.records(s.old, topic) {
		last[r.Partition] = r
	}
	site.Await(s.T, "the mirror of "+topic, func() error {
		if mirrorMaker.Ended() {
			s.T.Fatal("MirrorMaker has ended")
		}
		for _, r := range s.records(s.new, topic) {
			if want := last[r.Partition]; want != nil && sameRecord(r, want) {
				delete(last, r.Partition)
			}
		}
		if len(last) > 0 {
			return fmt.Errorf("%d partitions are behind, and MirrorMaker has started %d connectors", len(last), strings.Count(mirrorMaker.Output(), "Starting connector"))
		}
		return nil
	})
}

func sameRecord(a, b *kgo.Record) bool {
	return a.Timestamp.Equal(b.Timestamp) && bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value)
}

// abortRecord leaves an aborted record among the events, as a bridge does that crashes.
func (s *shop) abortRecord() {
	client := s.client(s.old, kgo.TransactionalID("aborted"))
	s.Check(client.BeginTransaction())
	s.Check(client.ProduceSync(s.T.Context(), &kgo.Record{Topic: s.events(), Value: []byte("aborted")}).FirstErr())
	s.Check(client.EndTransaction(s.T.Context(), kgo.TryAbort))
}

func TestMoveWithMirrorMaker(t *testing.T) {
	s := newShop(t, startClusters(t), setup{audited, exactlyOnce}, "")
	s.abortRecord()
	mirrorMaker := s.startMirrorMaker()
	s.write(10)
	s.move(func() {
		s.awaitMirror(mirrorMaker, s.events())
		s.awaitMirror(mirrorMaker, s.checkpoints())
		mirrorMaker.Kill()
		s.Check(s.old.Kill())
	}, "")
	s.pruneAll()
}

func TestFailoverWithMirrorMaker(t *testing.T) {
	s := newShop(t, startClusters(t), setup{audited, ""}, "")
	mirrorMaker := s.startMirrorMaker()
	s.awaitMirror(mirrorMaker, s.events())
	s.awaitMirror(mirrorMaker, s.checkpoints())
	mirrorMaker.Kill()
	s.lag()
	s.Check(s.old.Kill())
	s.failOver()
	s.pruneAll()
}
