package bounds

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// incident is a deployment that has had many dead letters, which are all published now.
type incident struct {
	*site.Deployment
	closedID string // of one of those events
	written  int    // counts the later events
}

// cost is what a command or a leader has used. bytes are those of all read calls, so they include
// temporary files.
type cost struct {
	bytes     float64
	cpu, wall time.Duration
}

func newIncident(t *testing.T, broker func(*site.Site) site.Broker, letters, payloadBytes int) *incident {
	s := site.New(t)
	d := &incident{Deployment: &site.Deployment{Site: s, Source: site.WAL, Broker: broker(s)}}
	d.SetUp(d.keys(true)) // so that a stream of JetStream takes all subjects
	d.Use(d.keys(false))
	d.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'refused', i, 'placed', to_json((SELECT string_agg(md5(i || '.' || j), '') FROM generate_series(1, $2::int / 32) j))
		FROM generate_series(1, $1::int) i`, letters, payloadBytes)
	d.closedID = d.Query("SELECT id FROM outbox WHERE aggregateid = $1", fmt.Sprint(letters/2))
	d.catchUp()
	d.Use(d.keys(true))
	d.Do(0, "dlq retry", fmt.Sprintf(": %d published", letters))
	return d
}

func (d *incident) catchUp() { d.Do(0, "run --until-lsn "+d.Query("SELECT pg_current_wal_lsn()")) }

func (d *incident) keys(corrected bool) site.Keys {
	if corrected {
		return site.Keys{Table: "on_poison: dead_letter"}
	}
	return site.Keys{Table: "on_poison: dead_letter, allowed_topics: [$NAME.order]"}
}

// topicBytes returns the size of the topic of dead letters on the broker's disk.
func (d *incident) topicBytes() (size float64) {
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(d.T)...))
	d.Check(err)
	defer client.Close()
	dirs, err := kadm.NewClient(client).DescribeAllLogDirs(d.T.Context(), kadm.TopicsSet{d.Name + "-dead": {0: {}}})
	d.Check(err)
	dirs.Each(func(dir kadm.DescribedLogDir) { size = max(size, float64(dir.Size())) })
	return size
}

func (d *incident) bytesRead(procIO string) (n float64) {
	_, rest, _ := strings.Cut(procIO, "rchar: ")
	_, err := fmt.Sscan(rest, &n)
	d.Check(err)
	return n
}

// command runs a command, which must print a text. Linux adds what it has read to its parent's count.
func (d *incident) command(line, prints string) cost {
	d.T.Helper()
	args := append([]string{"-c", `"$@"; cat /proc/$$/io`, "sh", d.Binary}, strings.Fields(line)...)
	cmd := exec.CommandContext(d.T.Context(), "sh", args...)
	cmd.Env = []string{"WALFERRY_CONFIG=" + d.Path, "SITE_ADMIN=" + servers.HeldAddr(d.T), "PATH=" + os.Getenv("PATH")}
	began := time.Now()
	output, err := cmd.CombinedOutput()
	d.Check(err)
	if !strings.Contains(string(output), prints) {
		d.T.Fatalf("`walferry %s` does not print %q:\n%s", line, prints, output)
	}
	return cost{d.bytesRead(string(output)), cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), time.Since(began)}
}

// addLetter writes an event that becomes a dead letter.
func (d *incident) addLetter() (id string) {
	d.written++
	key := fmt.Sprint("later", d.written)
	d.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('refused', $1, 'placed', '1')", key)
	return d.Query("SELECT id FROM outbox WHERE aggregateid = $1", key)
}

func (d *incident) awaitCount(leader *site.Process, open float64) {
	site.Await(d.T, "the count of open dead letters", func() error {
		found, _ := leader.AwaitStatus()["undelivered"].(map[string]any)
		if found["open_dead_letters"] != open {
			return fmt.Errorf("got %v, want %v", found, open)
		}
		return nil
	})
}

// next measures a small incident. It leaves no letter open.
func (d *incident) next() map[string]cost {
	costs := map[string]cost{}
	d.Use(d.keys(false))
	d.addLetter()
	d.catchUp()
	leader := d.Run()
	d.awaitCount(leader, 1)
	used := func() cost {
		procIO, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", leader.PID()))
		d.Check(err)
		return cost{bytes: d.bytesRead(string(procIO)), cpu: servers.CPUTime(leader.PID())}
	}
	before := used()
	began := time.Now()
	id := d.addLetter()
	d.awaitCount(leader, 2)
	after := used()
	costs["a new letter"] = cost{after.bytes - before.bytes, after.cpu - before.cpu, time.Since(began)}
	leader.Stop()

	costs["status"] = d.status(2)
	costs["dlq list"] = d.command("dlq list", id)
	costs["find"] = d.command("find --json "+d.closedID, `"published"`)
	costs["dlq discard"] = d.command("dlq discard "+id, "1 discarded")
	d.Use(d.keys(true))
	costs["dlq retry"] = d.command("dlq retry", ": 1 published")
	return costs
}

func (d *incident) status(open int) cost {
	return d.command("status --json", fmt.Sprintf(`"open_dead_letters": %d`, open))
}

func TestClosedLettersInKafkaAreReadOnce(t *testing.T) {
	t.Parallel()
	d := newIncident(t, brokers.Kafka, 30_000, 1000)
	size := d.topicBytes()
	expect := func(name string, got cost, limit float64) {
		t.Logf("%s has read %.2f times the topic's %.1f MB", name, got.bytes/size, size/1e6)
		if got.bytes > limit*size {
			t.Errorf("%s: want at most %.1f times", name, limit)
		}
	}
	costs := d.next()
	limits := map[string]float64{"a new letter": 0.2, "status": 1.3, "dlq list": 1.3, "find": 2.6, "dlq discard": 1.5, "dlq retry": 1.5}
	for name, limit := range limits {
		expect(name, costs[name], limit)
	}
	d.Do(0, "dlq purge")
	expect("status after a purge", d.status(0), 0.2)
}
