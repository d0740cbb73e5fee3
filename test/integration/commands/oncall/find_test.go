package oncall

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/commands/find"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var events = flag.Int("events", 60_000, "how many events TestFindReadsLittle searches")

// find runs the command, which must report this state, and each of the parts.
func (d *desk) find(state string, args string, parts ...string) (report find.Report) {
	d.T.Helper()
	code := 0
	if state == "unknown" {
		code = 1
	}
	var reports []find.Report
	text := d.Do(code, "find --json "+args, parts...)
	d.Check(json.Unmarshal([]byte(text), &reports))
	if got := reports[0].Events[0].State; got != state {
		d.T.Fatalf("find %s: got %s, want %s", args, text, state)
	}
	return reports[0]
}

// awaitFound waits until find calls an event delivered. Without a record, a transaction of another test may hold the proof back.
func (d *desk) awaitFound(id string) {
	d.T.Helper()
	site.Await(d.T, "a delivered event", func() error {
		if said := d.Do(0, "find "+id); !strings.Contains(said, ": delivered") {
			return fmt.Errorf("got %s", said)
		}
		return nil
	})
}

const neverWritten = "0199c2b0-7c2e-7000-8000-000000000001"

func TestFindTellsEachState(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("on_poison_kind: {too_large: dead_letter}, park_keys: true")
		delivered := d.write("order", "\x1b[2Ja", `"`+planted+`"`)
		d.find("waiting", delivered, "no checkpoint covers it")
		dead := d.write("order", "b", `"`+strings.Repeat("x", 1<<20)+`"`)
		parked := d.write("order", "b", "2")
		p := d.Run()
		d.CaughtUp()
		if d.name == "file" {
			d.awaitFound(delivered)
			d.find("delivered", delivered, "cannot be read back")
		}
		halted := d.write("no topic", "c", "3")
		behind := d.write("order", "d", "4")
		p.AwaitState("failed")

		d.find("open dead letter", dead, "too_large")
		d.find("parked", parked)
		d.find("waiting", halted, "has halted at this event")
		d.find("waiting", behind, "has halted before")
		d.find("unknown", neverWritten, "no outbox table has a committed row")
		d.find("unknown", "1'or'1'='1", "no outbox table has a committed row")
		if d.name == "file" {
			return
		}
		want := d.records()[0]
		d.Do(0, "find "+strings.ToUpper(delivered), ": delivered", "in table public.outbox", `\x1b[2Ja`,
			fmt.Sprintf("topic %s, partition %d, offset %d, time %s", want.Topic, want.Partition, want.Offset, want.Timestamp.UTC().Format("2006-01-02T15:04:05.000Z")))

		d.Exec("CREATE ROLE " + d.Name + " LOGIN REPLICATION")
		d.configure(strings.Replace(d.entry("", ""), d.DSN, d.DSNOf(d.Name), 1))
		d.find("delivered", delivered, "GRANT SELECT")
		d.find("unknown", behind, "its row could not be looked for", "GRANT SELECT")

		d.configure(d.entry("", ""))
		var expired kadm.Offsets
		expired.AddOffset(want.Topic, want.Partition, want.Offset+1, -1)
		_, err := kadm.NewClient(d.client()).DeleteRecords(d.T.Context(), expired)
		d.Check(err)
		d.Exec("DELETE FROM outbox")
		d.find("unknown", delivered, "has deleted the records of that time")
		d.find("open dead letter", dead)
	}, onKafka, inFile)
}

func TestFindReadsLittle(t *testing.T) {
	t.Parallel()
	for name, transaction := range map[string]int{"small transactions": 100, "one transaction": *events} {
		t.Run(name, func(t *testing.T) {
			d := newDesk(site.New(t), onKafka)
			d.partitions = 1 // so the key does not help
			d.setUp("")
			p := d.Run()
			d.Exec(fmt.Sprintf(`DO $$ BEGIN SET synchronous_commit = off; FOR i IN 0..%d BY %d LOOP
				INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', n %% 1000, 'placed', to_json(n) FROM generate_series(i, i + %[2]d - 1) n;
				COMMIT; END LOOP; END $$`, *events-1, transaction))
			d.CaughtUp()
			p.Stop()
			if *events >= 1_000_000 { // fewer fit into a few batches
				d.fetchesLittle()
			}
			most := int64(0)
			for _, n := range []int{0, *events / 7, *events / 2, *events - 500} {
				id := d.Query("SELECT id FROM outbox WHERE payload::text = $1", fmt.Sprint(n))
				for range 2 { // with its row, and without
					r := d.find("delivered", id)
					most = max(most, r.Read)
					if r.Events[0].Records[0].Offset != int64(n) {
						t.Errorf("got %+v, want offset %d", r.Events[0].Records, n)
					}
					d.Exec("DELETE FROM outbox WHERE id = $1", id)
				}
			}
			most = max(most, d.find("unknown", neverWritten, "--all").Read)
			t.Logf("of %d records, find has read at most %d", *events, most)
			if most > int64(max(*events/20, 12_000)) {
				t.Errorf("that is too many")
			}
			if got := d.find("unknown", "--all "+neverWritten, "the broker has no record of it").Read; got != int64(*events) {
				t.Errorf("--all has read %d records, want %d", got, *events)
			}
		})
	}
}

// fetchesLittle compares the bytes that find gets from the servers with those of the whole topic. A broker sends whole batches.
func (d *desk) fetchesLittle() {
	// Linux adds what a process has read to the count of its parent.
	received := func(args ...string) (n int64) {
		cmd := exec.CommandContext(d.T.Context(), "sh", append([]string{"-c", `"$@" >/dev/null; cat /proc/$$/io`, "sh", site.Binary(d.T), "find"}, args...)...)
		cmd.Dir, cmd.Env = d.Dir, []string{"SITE_ADMIN=" + servers.HeldAddr(d.T), "PATH=" + os.Getenv("PATH")}
		output, err := cmd.Output()
		d.Check(err)
		_, err = fmt.Sscanf(string(output), "rchar: %d", &n)
		d.Check(err)
		return n
	}
	var all []int64
	for id := range strings.FieldsSeq(d.Query("SELECT string_agg(id::text, ' ') FROM outbox WHERE payload::text::int % $1 = 7", *events/50+1)) {
		d.find("delivered", id)
		all = append(all, received(id))
	}
	slices.Sort(all)
	whole, most := received("--all", neverWritten), all[len(all)-1]
	d.T.Logf("of %d bytes, %d searches have fetched at most %.1f %%, and %.1f %% in the median",
		whole, len(all), 100*float64(most)/float64(whole), 100*float64(all[len(all)/2])/float64(whole))
	if most > whole/20 {
		d.T.Error("that is more than a twentieth")
	}
}

func TestFindWithPolling(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("on_poison_kind: {too_large: dead_letter}")
		d.Do(0, "pause")
		dead := d.write("order", "b", `"`+strings.Repeat("x", 1<<20)+`"`)
		id := d.write("order", "a", "1")
		p := d.Run()
		p.AwaitState("paused")
		d.find("waiting", id, "is paused")
		if d.variant == polled {
			d.Do(1, "reconcile", "is paused")
		}
		d.Do(0, "resume")
		d.awaitFound(id)
		halted := d.write("no topic", "c", "3")
		p.AwaitState("failed")
		d.find("waiting", halted, "has halted at this event")
		d.find("open dead letter", dead, "too_large")
		if d.variant == marked {
			d.Do(1, "tail", "source: poll has no stream")
		} else if r := d.find("delivered", id); len(r.Events[0].Records) != 1 {
			d.T.Errorf("got %+v, want its record", r.Events[0])
		}
	}, polled, marked)
}
