package oncall

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// In Postgres, an instance that has nothing new to say writes nothing, and is still told from one that hangs or was killed.
func TestQuietInstancesWriteNothing(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		d.Do(0, "pause")
		quiet, frozen, killed := d.Run(), d.Run(), d.Run()
		host, _ := os.Hostname() // walferry ignores the error too
		is := func(p *site.Process, what string) string { return fmt.Sprintf("pid %d on %s: %s", p.PID(), host, what) }
		d.AwaitDo(0, "status", is(quiet, "paused"), is(frozen, "paused"), is(killed, "paused"))
		d.AwaitQuery("3", `SELECT count(*) FROM walferry_state.checkpoints
			WHERE CASE WHEN key LIKE '%/instance/%' THEN (convert_from(value, 'UTF8')::json #>> '{bridge,seconds_behind}')::float >= 5 END`)
		const versions = "SELECT string_agg(xmin::text, ' ' ORDER BY key) FROM walferry_state.checkpoints"
		want := d.Query(versions)

		frozen.Signal(syscall.SIGSTOP)
		killed.Kill()
		d.AwaitDo(0, "status", is(killed, "silent"))
		site.Await(d.T, "two silent instances", func() error {
			if _, page := quiet.Get("/"); strings.Count(page, "silent since") != 2 {
				return errors.New("the page does not have them")
			}
			return nil
		})
		d.AwaitDo(0, "status", is(quiet, "paused"), is(frozen, "silent"))
		if got := d.Query(versions); got != want {
			d.T.Errorf("the stored values are of the transactions %s, want still %s", got, want)
		}

		d.Do(0, "reload", is(quiet, "unchanged"), is(frozen, "silent"), is(killed, "silent"))
		frozen.Signal(syscall.SIGCONT)
		frozen.AwaitOutput("the configuration is reloaded")
	}, inFile)
}

func TestInstancesWithoutAStore(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	s.Configure("databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox}]}]\nsink: {file: events}")
	s.Do(0, "init")
	p := s.Run()
	p.AwaitState("streaming")
	s.Do(0, "status --admin-listen "+p.Admin, ": leader, admin "+p.Admin, "this configuration has none")
	s.Do(78, "reload", "send SIGHUP to each")
	awaitText(t, p, "/", "Other instances are not known")
}

// One request is one reload, also if it is stored for several databases, and if it adds or removes one.
func TestReloadOfSeveralDatabases(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	sink := brokers.JetStream(s).Keys().Sink
	configure := func(names ...string) {
		text := "sink: {" + sink + "}\ndatabases:\n"
		for _, name := range names {
			text += fmt.Sprintf("  - {name: %s, dsn: '$DSN', slot: $NAME_%[1]s, publication: %[1]s, outbox: [{table: %[1]s}]}\n", name)
		}
		s.Configure(text)
	}
	configure("a", "b", "c", "d")
	s.Do(0, "init")
	configure("a", "b", "c")
	p := s.Run()
	s.AwaitDo(0, "status", "3 databases: 3 flowing (a, b, c)\n")
	configure("a", "b", "d")
	s.Do(0, "reload", "unchanged", "it has started to serve this database")
	if got := p.Metric(`walferry_config_reloads_total{result="applied"}`); got != "1" {
		t.Errorf("got %s reloads, want 1", got)
	}
	configure("c")
	s.Do(1, "reload", "no instance is known to run")
}

// An instance is listed some time after it has read its file, so one that appears during a reload may have either version of it.
func TestReloadAsksAnInstanceThatAppearsMeanwhile(t *testing.T) {
	onEach(t, func(d *desk) {
		runListed := func() *site.Process {
			p := d.Run()
			d.AwaitDo(0, "status", fmt.Sprintf("pid %d on", p.PID()))
			return p
		}
		d.setUp("")
		d.Do(0, "pause")
		first := runListed()
		first.Signal(syscall.SIGSTOP) // so that the command has to wait
		reload := d.Start("reload")
		d.AwaitQuery("1", "SELECT count(*) FROM walferry_state.checkpoints WHERE key LIKE $1", state.ReloadKey.Of("%"))
		reload.Signal(syscall.SIGSTOP)

		outdated := runListed()
		d.configure(d.entry("drain_timeout: 59s", ""))
		current := runListed()
		reload.Signal(syscall.SIGCONT)
		first.Signal(syscall.SIGCONT)
		reload.Exit(0)

		for p, want := range map[*site.Process]int{first: 1, outdated: 1, current: 0} {
			if got := p.Metric(`walferry_config_reloads_total{result="applied"}`); got != "1" {
				d.T.Errorf("pid %d: got %s reloads, want 1", p.PID(), got)
			}
			if got := strings.Count(p.Output(), "the bridge starts again"); got != want {
				d.T.Errorf("pid %d: got %d restarts, want %d", p.PID(), got, want)
			}
		}
	}, inFile)
}
