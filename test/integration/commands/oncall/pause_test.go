package oncall

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestAPauseOutlastsRestartsAndIsSaid(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{})
	d := newDesk(site.On(t, pg), onKafka)
	d.configure(d.entry("", "on_poison: dead_letter, park_keys: true"))
	d.Do(1, "pause", "walferry init")
	d.Do(0, "init")
	d.Do(0, "resume", "is not paused")
	d.Start("pause", "--reason", "new\x1b[2J <b>brokers").Exit(0, "paused")
	d.Do(0, "pause", "paused")
	d.AwaitDo(0, "status", `(new\x1b[2J <b>brokers)`)
	id := d.write("order", "a", "1")

	p := d.Run()
	awaitReady(p)
	if status := p.AwaitState("paused"); status["ready"] != true || status["sessions"] != 0.0 {
		t.Errorf("got %v, want it ready, and without a session", status)
	}
	if _, page := p.Get("/"); !strings.Contains(page, "Paused") || !strings.Contains(page, "&lt;b&gt;brokers") {
		t.Errorf("the page does not show the pause as text:\n%s", page)
	}
	if got := p.Metric(`walferry_state{database="` + d.Name + `",state="paused"}`); got != "1" {
		t.Errorf("got the metric %q, want 1", got)
	}
	for _, line := range []string{"reconcile", "prune --keep 1h", "dlq retry", "run --until-lsn FF/0"} {
		d.Do(1, line, "the bridge is paused since", "walferry resume")
	}
	d.AwaitDo(1, "doctor", "paused since", "walferry resume")
	d.Do(0, "find "+id, "waiting", "the bridge is paused")

	d.Check(pg.Restart(t.Context())) // a walsender would make it wait
	p.AwaitState("paused")
	if got := len(d.payloads()); got != 0 || strings.Contains(d.Said(), "\x1b[2J") {
		t.Errorf("got %d events during the pause, or a control character", got)
	}
	d.Do(0, "resume")
	d.awaitEvents(1)
	p.Stop()
}

func TestALostSlotIsNotRecoveredDuringAPause(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		d.Do(0, "pause")
		d.Exec("SELECT pg_drop_replication_slot($1)", d.Name)
		d.write("order", "a", "1")
		p := d.Run("--recover")
		p.AwaitState("paused")
		p.AwaitOutput("stalled: the slot is lost")
		awaitText(d.T, p, "/", "Halted: the slot is lost", "<code>walferry repair</code>", "paused since")
		d.AwaitDo(1, "status", "the slot is lost", "walferry repair")
		if got := len(d.payloads()); got != 0 {
			d.T.Errorf("got %d events during the pause", got)
		}
		d.Do(0, "resume --wait 1ms")
		d.awaitEvents(1)
	}, onKafka)
}

func TestResumeSaysWhoContinues(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		d.Do(0, "pause")
		d.Do(0, "resume --wait 100ms", "resumed, but no walferry was seen to continue")

		d.Do(0, "pause")
		p := d.Run()
		p.AwaitState("paused")
		d.Do(0, "resume --wait 1m", "resumed: ", "is publishing")
		p.Stop()
	}, inFile, marked)
}

// A session that a pause interrupts while it takes the lease cannot release it. The same process takes it again.
func TestResumeSeesThatALeaseIsTakenAgain(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		p := d.Run()
		p.AwaitOutput(`"message":"polling"`)
		d.Do(0, "pause")
		p.AwaitState("paused")
		d.Exec("UPDATE walferry_poll.pollers SET expires = now() + interval '1 hour'")
		d.Do(0, "resume --wait 1m", "resumed: ", "is publishing")
		p.Stop()
	}, marked)
}

func TestResumeNamesAHolderThatHasNeverLetGo(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		config, err := pgconn.ParseConfig(d.DSN)
		d.Check(err)
		config.RuntimeParams["replication"], config.RuntimeParams["wal_sender_timeout"] = "database", "0"
		site.Await(d.T, "the holder's pid", func() error { // resume waits only briefly for Postgres
			d.Do(0, "pause")
			holder, err := pgconn.ConnectConfig(d.T.Context(), config)
			d.Check(err)
			defer holder.Close(d.T.Context())
			d.Check(pglogrepl.StartReplication(d.T.Context(), holder, d.Name, 0, pglogrepl.StartReplicationOptions{
				Mode: pglogrepl.LogicalReplication, PluginArgs: []string{"proto_version '1'", "publication_names 'p'"},
			}))
			d.AwaitQuery("true", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", d.Name)
			said := d.Do(0, "resume --wait 1s")
			if !strings.Contains(said, fmt.Sprint("pid ", holder.PID())) || !strings.Contains(said, "has not released the source, and may hang") {
				return fmt.Errorf("got %s", said)
			}
			return nil
		})
	}, inFile)
}

func TestAPauseNeedsAStore(t *testing.T) {
	onEach(t, func(d *desk) {
		d.configure(d.entry("", ""))
		d.Do(78, "pause", "store: postgres")
	}, variant{name: "file", database: onKafka.database, rest: "sink: {file: events}"})
}
