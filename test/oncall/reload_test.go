package oncall

import (
	"flag"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var reloads = flag.Int("reloads", 4, "how often TestReloadsUnderLoad changes the configuration")

func TestReloadsUnderLoad(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		p := d.Run()
		load := d.Load(site.InsertOutbox, 300)
		for i := range *reloads {
			d.awaitMore(p)
			d.configure(d.entry(fmt.Sprintf("drain_timeout: %ds", 60+i), ""))
			d.reload(p, "applied")
		}
		d.awaitMore(p)
		d.proveOnce(load)
		if got := p.Status()["sessions"].(float64); int(got) <= *reloads {
			d.T.Errorf("got %v sessions after %d changes", got, *reloads)
		}
		p.Stop()
	}, onKafka, exactlyOnce, inFile, polled, marked)
}

func (d *desk) walsender() string {
	return d.Query("SELECT active_pid FROM pg_replication_slots WHERE slot_name = $1", d.Name)
}

func TestAReloadLeavesOtherDatabasesAlone(t *testing.T) {
	onEach(t, func(d *desk) {
		added := newDesk(site.New(d.T), onKafka)
		d.setUp("")
		p := d.Run()
		p.AwaitState("streaming")
		walsender, entry := d.walsender(), d.entry("", "")
		for part, entries := range map[string][]string{
			"unknown key":    {d.entry("slott: x", "")},
			"does not exist": {strings.Replace(entry, "publication: p", "publication: q", 1)},
			added.Name:       {d.entry("drain_timeout: 1m", ""), added.entry("", "")}, // init has not run
			"refused":        {strings.Replace(entry, d.DSN, "postgres://a:"+planted+"@"+servers.HeldAddr(d.T)+"/a", 1)},
		} {
			d.configure(entries...)
			said := len(p.Output())
			d.reload(p, "failed")
			site.Await(d.T, "the reason", func() error {
				if line := p.Output()[said:]; !strings.Contains(line, "nothing has changed") || !strings.Contains(line, part) {
					return fmt.Errorf("got %s, want %q", line, part)
				}
				return nil
			})
		}
		if got := metric(p, "walferry_config_last_reload_successful"); got != "0" {
			d.T.Errorf("got the metric %q, want 0", got)
		}

		d.configure(entry, added.entry("", ""))
		d.Do(0, "init --database "+added.Name)
		d.reload(p, "applied")
		added.write("order", "a", "1")
		added.awaitEvents(1)
		for _, path := range []string{"/", "/status", "/metrics"} {
			if _, page := p.Get(path); !strings.Contains(page, added.Name) {
				d.T.Errorf("%s lacks the new database", path)
			}
		}

		d.rest += "\nlog: {level: debug}"
		d.configure(entry)
		d.reload(p, "applied")
		p.AwaitOutput(`"keys":["log.level"]`)
		added.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", added.Name)
		for _, path := range []string{"/", "/status", "/metrics"} {
			if code, page := p.Get(path); code != 200 || strings.Contains(page, added.Name) {
				d.T.Errorf("%s answers %d, or still has the removed database", path, code)
			}
		}
		if got := d.walsender(); got != walsender || metric(p, "walferry_config_last_reload_successful") != "1" {
			d.T.Errorf("got walsender %s, want %s, and a successful reload", got, walsender)
		}
		p.Stop()
	}, onKafka)
}

func TestABridgeThatCannotStartGoesBack(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		p := d.Run()
		p.AwaitState("streaming")
		d.rest = strings.Replace(d.rest, "events.json", "missing/events.json", 1)
		d.configure(d.entry("", ""))
		d.reload(p, "failed")
		p.AwaitOutput("goes back to the earlier one")
		d.write("order", "a", "1")
		d.awaitEvents(1)
		p.Stop()
	}, inFile)
}

func TestAReloadEndsAHalt(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("allowed_topics: [$NAME.other]")
		p := d.Run()
		d.write("order", "a", "1")
		p.AwaitState("failed")
		d.configure(d.entry("", ""))
		d.reload(p, "applied")
		d.awaitEvents(1)
		p.Stop()
	}, onKafka)
}

func TestTheEnvironmentSuffices(t *testing.T) {
	onEach(t, func(d *desk) {
		d.Env = []string{"WALFERRY_DSN=" + d.DSN, "WALFERRY_BROKERS=" + strings.Join(site.Kafka(d.T), ","), "WALFERRY_TOPIC=" + d.Name + ".{aggregatetype}"}
		d.Bare("init").Exit(0)
		address := servers.HeldAddr(d.T)
		p := d.Bare("run", "--admin-listen", address)
		p.Admin = address
		p.AwaitState("streaming")
		p.Signal(syscall.SIGHUP)
		p.AwaitOutput("it came from the environment")
		if got := metric(p, "walferry_config_last_reload_successful"); got != "1" {
			d.T.Errorf("got the metric %q, want 1", got)
		}
		d.write("order", "a", "1")
		d.awaitEvents(1)
		d.write("no topic", "a", "2")
		p.AwaitState("failed")
		d.Bare("dlq", "show").Exit(0, "walferry dlq add --database "+d.Name)
		d.Bare("status", "--admin-listen", address).Exit(1, "failed")
	}, onKafka)
}
