package oncall

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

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
			p.Reload("failed")
			site.Await(d.T, "the reason", func() error {
				if line := p.Output()[said:]; !strings.Contains(line, "nothing has changed") || !strings.Contains(line, part) {
					return fmt.Errorf("got %s, want %q", line, part)
				}
				return nil
			})
		}
		if got := p.Metric("walferry_config_last_reload_successful"); got != "0" {
			d.T.Errorf("got the metric %q, want 0", got)
		}

		d.configure(entry, added.entry("", ""))
		d.Do(0, "init --database "+added.Name)
		p.Reload("applied")
		added.write("order", "a", "1")
		added.awaitEvents(1)
		for _, path := range []string{"/", "/status", "/metrics"} {
			if _, page := p.Get(path); !strings.Contains(page, added.Name) {
				d.T.Errorf("%s lacks the new database", path)
			}
		}

		d.rest += "\nlog: {level: debug}"
		d.configure(entry)
		p.Reload("applied")
		p.AwaitOutput(`"keys":["log.level"]`)
		added.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", added.Name)
		for _, path := range []string{"/", "/status", "/metrics"} {
			if code, page := p.Get(path); code != 200 || strings.Contains(page, added.Name) {
				d.T.Errorf("%s answers %d, or still has the removed database", path, code)
			}
		}
		if got := d.walsender(); got != walsender || p.Metric("walferry_config_last_reload_successful") != "1" {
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
		d.rest = strings.Replace(d.rest, "events", "missing/events", 1)
		d.configure(d.entry("", ""))
		p.Reload("failed")
		p.AwaitOutput("goes back to the earlier one")
		d.write("order", "a", "1")
		d.awaitEvents(1)
		p.Stop()
	}, inFile)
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
		if got := p.Metric("walferry_config_last_reload_successful"); got != "1" {
			d.T.Errorf("got the metric %q, want 1", got)
		}
		d.write("order", "a", "1")
		d.awaitEvents(1)
		d.write("no topic", "a", "2")
		p.AwaitState("failed")
		d.Bare("dlq", "show").Exit(0, "walferry dlq add --database "+d.Name)
		d.Bare("status", "--admin-listen", address).Exit(1, "halted")
	}, onKafka)
}
