package oncall

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/commands/find"
	"github.com/walferry/walferry/internal/testkit/site"
)

// idAt returns a UUIDv7 with this time.
func idAt(at time.Time) string {
	ms := at.UnixMilli()
	return fmt.Sprintf("%08x-%04x-7000-8000-000000000001", ms>>16, ms&0xffff)
}

func TestFindAllowsForClocks(t *testing.T) {
	onEach(t, func(d *desk) {
		d.partitions = 1
		d.setUp("")
		const many = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'placed', '1' FROM generate_series(1, 600)"
		d.Exec(many)
		var ids []string
		for range 8 {
			ids = append(ids, d.write("order", "k", "1"))
		}
		for _, ahead := range []time.Duration{300 * time.Millisecond, 5 * time.Second, 4 * time.Minute} {
			ids = append(ids, idAt(time.Now().Add(ahead)))
			d.Exec("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ($1, 'order', 'k', 'placed', '1')", ids[len(ids)-1])
		}
		d.Exec(many)
		p := d.Run()
		d.CaughtUp()
		p.Stop()
		d.Exec("DELETE FROM outbox")
		for _, id := range ids {
			d.find("delivered", id)
		}
		for _, args := range []string{idAt(time.Now().Add(time.Hour)), "--all --since 1ms " + ids[0], "--topic other " + ids[0]} {
			if why := d.find("unknown", args, "that were read", "--all").Events[0].Reason; strings.Contains(why, "has no record") {
				d.T.Errorf("find %s: %s", args, why)
			}
		}
	}, onKafka)
}

func TestFindNamesAGap(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		p := d.Run()
		d.write("order", "a", "1")
		d.CaughtUp()
		p.Stop()
		d.Do(0, "pause")
		id := d.write("order", "a", "2")
		d.find("waiting", id, "is paused")
		d.Exec("ALTER PUBLICATION p DROP TABLE outbox")
		skipped := d.write("order", "a", "3")
		d.find("unknown", skipped, "may never get it", "ALTER PUBLICATION")
		d.Exec("ALTER PUBLICATION p ADD TABLE outbox")
		d.find("unknown", skipped, "there is a gap", "`walferry repair`")
		d.AwaitQuery("false", "SELECT active::text FROM pg_replication_slots WHERE slot_name = $1", d.Name)
		d.Exec("SELECT pg_drop_replication_slot($1)", d.Name)
		d.find("unknown", id, "it was dropped", "`walferry repair`")
	}, onKafka, inFile)
}

func TestFindAfterADecision(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		halted, behind := d.write("no topic", "a", "1"), d.write("order", "b", "2")
		p := d.Run()
		p.AwaitState("failed")
		d.Do(0, "pause")
		_, at, _ := strings.Cut(d.find("waiting", halted, "has halted at this event", "is paused").Events[0].Reason, "this event, ")
		at, _, _ = strings.Cut(at, ": ")
		d.Do(0, "dlq add "+at)
		for id, part := range map[string]string{halted: "becomes a dead letter", behind: "`walferry resume`"} {
			if why := d.find("waiting", id, part, "is paused").Events[0].Reason; strings.Contains(why, "halted") {
				d.T.Error(why)
			}
		}
	}, inFile)
}

func TestFindInASharedTopic(t *testing.T) {
	onEach(t, func(d *desk) {
		other := newDesk(site.New(d.T), d.variant)
		d.configure(d.entry("", ""), strings.Replace(other.entry("", ""), other.Name+".{", d.Name+".{", 1))
		d.Do(0, "init")
		id := d.write("order", "a", "1")
		d.Run()
		d.awaitEvents(1)
		var reports []find.Report
		d.Check(json.Unmarshal([]byte(d.Do(0, "find --json "+id)), &reports))
		if ours, theirs := reports[0].Events[0], reports[1].Events[0]; ours.State != "delivered" || theirs.State != "unknown" || theirs.Records != nil {
			d.T.Errorf("got %+v and %+v, want the record for the first only", ours, theirs)
		}
		d.find("unknown", "--database "+other.Name+" "+id, "of a row in database "+d.Name)
		d.Exec("DELETE FROM outbox")
		d.find("delivered", id, "may also be from database "+other.Name)
	}, onKafka)
}

func TestANewFileMeansWhatTheVariablesMean(t *testing.T) {
	t.Parallel()
	d := newDesk(site.New(t), onKafka)
	for brokers, want := range map[string]string{
		"127.0.0.1:1,127.0.0.1:2":                "brokers: 127.0.0.1:1,127.0.0.1:2",
		"nats://wf:" + planted + "@127.0.0.1:1":  "nats:\n    url: \"${WALFERRY_BROKERS}\"",
		"amqp://wf:" + planted + "@127.0.0.1:1/": "rabbitmq:\n    url: \"${WALFERRY_BROKERS}\"",
	} {
		d.Env = []string{"WALFERRY_DSN=postgres://wf:" + planted + "@127.0.0.1:1/store", "WALFERRY_BROKERS=" + brokers, "WALFERRY_TABLE=app.events", "WALFERRY_TOPIC=t.{type}"}
		d.Do(0, "config new -c -", want, "name: store", `dsn: "${WALFERRY_DSN}"`, "table: app.events", "topic: t.{type}", "keep WALFERRY_DSN set")
		d.Do(0, "config new -c - --brokers 127.0.0.1:3 --topic u", "brokers: 127.0.0.1:3", "topic: u\n")
	}
	for _, brokers := range []string{"nat://wf:" + planted + "@127.0.0.1:1", "wf:" + planted + "@127.0.0.1:1"} {
		d.Env[1] = "WALFERRY_BROKERS=" + brokers
		for _, command := range []string{"validate", "new"} {
			if p := d.Bare("config", command); p.Wait() == 0 || !strings.Contains(p.Output(), "nats:// or tls:// for NATS") {
				t.Errorf("config %s: got %s, want the valid forms", command, p.Output())
			}
		}
	}
	if _, err := os.Stat(d.Path); err == nil {
		t.Error("a file was written")
	}
}
