//go:build interop

package formats

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// backlogEvents fill several lz4 blocks of 64 KiB.
const backlogEvents = 500

// The installations of the clients in readerTools.
const (
	withoutExtras = "plain"
	withCodec     = "lz4"
)

type kafkaClient struct {
	name     string
	lz4Error string
}

var kafkaClients = []kafkaClient{
	{"kafkajs", "KafkaJSNotImplemented: LZ4 compression not implemented"},
	{"aiokafka", "UnsupportedCodecError: Libraries for lz4 compression codec not found"},
	{"kafka-python", "UnsupportedCodecError: Libraries for lz4 compression codec not found"},
}

func (c kafkaClient) group(s *site.Site) string { return s.Name + "-" + c.name }

// read consumes from the offsets of the client's group until the ID last, or until the client fails.
func (c kafkaClient) read(s *site.Site, installation, last string) (ids []string, stderr string, err error) {
	s.T.Helper()
	tools := readerTools(s.T, installation)
	program := tools + "/bin/python"
	args := []string{"testdata/readers/reader.py", c.name}
	if c.name == "kafkajs" {
		program = "node"
		args = []string{"testdata/readers/reader.js"}
		if installation == withCodec {
			args = slices.Insert(args, 0, "--require", codecOfManual(s))
		}
	}
	args = append(args, site.Kafka(s.T)[0], orderTopic(s), c.group(s), last)

	ctx, cancel := context.WithTimeout(s.T.Context(), site.Patience)
	defer cancel()
	var log strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "NODE_PATH="+tools+"/node_modules")
	cmd.Stderr = &log
	out, err := cmd.Output()
	return strings.Fields(string(out)), log.String(), err
}

func (c kafkaClient) mustRead(s *site.Site, installation string, want []string) {
	s.T.Helper()
	got, stderr, err := c.read(s, installation, want[len(want)-1])
	if err != nil || !slices.Equal(got, want) {
		s.T.Errorf("%s: got %d events and error %v, want %d in their order\n%s", c.name, len(got), err, len(want), stderr)
	}
}

// codecOfManual writes the manual's lines for KafkaJS to a file, and returns its path.
func codecOfManual(s *site.Site) string {
	s.T.Helper()
	_, rest, _ := strings.Cut(readersPage(s), "```js\n")
	code, _, _ := strings.Cut(rest, "```")
	path := filepath.Join(s.Dir, "codec.js")
	s.Check(os.WriteFile(path, []byte(code), 0o600))
	return path
}

func TestInteropBacklogWithoutExtras(t *testing.T) {
	for name, deploy := range map[string]func(*testing.T) *site.Site{"generated": generatedSite, "imported": importedSite, "smallest": smallestSite} {
		t.Run(name, func(t *testing.T) {
			s := deploy(t)
			backlog := publishOrders(s, backlogEvents)
			for _, client := range kafkaClients {
				client.mustRead(s, withoutExtras, backlog)
			}
		})
	}
}

func TestInteropARepairWithTheSmallestFile(t *testing.T) {
	s := smallestSite(t)
	ids := publishOrders(s, 1)
	s.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", s.Name)
	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
	ids = append(ids, insertOrders(s, backlogEvents)...)
	s.Do(0, "repair --yes")
	for _, client := range kafkaClients {
		client.mustRead(s, withoutExtras, ids)
	}
}

// stoppedByLZ4 returns a deployment whose clients have read one event, and then failed at a compressed backlog, although
// the file says `compression: none` again.
func stoppedByLZ4(t *testing.T) (s *site.Site, handled, unread []string) {
	t.Helper()
	s = generatedSite(t)
	handled = publishOrders(s, 1)
	for _, client := range kafkaClients {
		client.mustRead(s, withoutExtras, handled)
	}
	world.ReplaceInFile(t, s.Path, "compression: none", "compression: lz4")
	unread = publishOrders(s, backlogEvents)
	world.ReplaceInFile(t, s.Path, "compression: lz4", "compression: none")
	unread = append(unread, publishOrders(s, 1)...)

	for _, client := range kafkaClients {
		got, stderr, err := client.read(s, withoutExtras, unread[len(unread)-1])
		stopped := err != nil && len(got) == 0
		if !stopped || !strings.Contains(stderr, client.lz4Error) {
			t.Errorf("%s: got %d events and error %v, want none and %q\n%s", client.name, len(got), err, client.lz4Error, stderr)
		}
		if !strings.Contains(readersPage(s), client.lz4Error) {
			t.Errorf("the manual does not name %q", client.lz4Error)
		}
	}
	return s, handled, unread
}

func TestInteropCodecReadsCompressedBatch(t *testing.T) {
	s, _, unread := stoppedByLZ4(t)
	for _, client := range kafkaClients {
		client.mustRead(s, withCodec, unread)
	}
}

func TestInteropReplayReplacesCompressedBatch(t *testing.T) {
	s, handled, unread := stoppedByLZ4(t)
	kafka, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(t)...))
	s.Check(err)
	defer kafka.Close()
	admin := kadm.NewClient(kafka)
	ends, err := admin.ListEndOffsets(t.Context(), orderTopic(s))
	s.Check(err)
	for _, client := range kafkaClients {
		s.Check(admin.CommitAllOffsets(t.Context(), client.group(s), ends.Offsets()))
	}
	s.Do(0, "replay --from-table --in-place --topic "+orderTopic(s))
	later := publishOrders(s, 1)
	for _, client := range kafkaClients {
		client.mustRead(s, withoutExtras, slices.Concat(handled, unread, later))
	}
}
