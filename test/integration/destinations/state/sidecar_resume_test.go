package state

import (
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

func (f plainFile) writeTo(name string) { f.Configure(plainDatabase + "sink: {file: " + name + "}") }

// Two instances with a file each leave the same checkpoints as one whose file changes its name.
func TestTheHintForAFileThatComesBack(t *testing.T) {
	f := newPlainFile(t)
	f.writeTo("other")
	f.write("a2")
	f.catchUp()
	f.writeTo("events")
	f.write("a3")
	f.Do(67, "run "+f.untilNow(), "hint: `walferry repair`", "nothing is missing: delete events.checkpoint")
	f.Check(os.Remove(f.path("events.checkpoint")))
	f.catchUp()
	f.expect("events", "a1 a3")
	f.expect("other", "a2")
}

func TestAnEmptyCheckpointCountsAsMissing(t *testing.T) {
	f := newPlainFile(t)
	f.Check(os.Truncate(f.path("events.checkpoint"), 0))
	f.write("a2")
	f.Do(0, "run "+f.untilNow(), "the checkpoint is empty")
	f.awaitFreeSlot()
	f.expect("events", "a1 a2")

	f.write("a3")
	f.advanceSlot()
	f.Do(67, "run "+f.untilNow(), "is ahead of the checkpoint")
	f.Check(os.Truncate(f.path("events.checkpoint"), 10))
	f.Do(1, "run "+f.untilNow(), "cannot be read")
}

// newLoneFile is newPlainFile on a server of its own.
func newLoneFile(t *testing.T) plainFile {
	world.Parallel(t)
	options := servers.PostgresOptions{Settings: map[string]string{"synchronous_commit": "local"}}
	f := plainFile{site.On(t, site.Postgres(t, options))}
	f.writeTo("events")
	f.Do(0, "init")
	f.write("a1")
	f.catchUp()
	return f
}

func (f plainFile) setStandbyNames(names string) {
	f.Exec("ALTER SYSTEM SET synchronous_standby_names = '" + names + "'")
	f.Exec("SELECT pg_reload_conf()")
	f.AwaitQuery(names, "SELECT current_setting('synchronous_standby_names')")
}

func TestAFileConfirmsBeforeTheInterval(t *testing.T) {
	for name, c := range map[string]struct {
		standby string
		commit  func(plainFile)
	}{
		"an event":                         {"", func(f plainFile) { f.write("a2") }},
		"a commit that waits for walferry": {`"walferry/$NAME"`, func(f plainFile) { f.Exec("CREATE TABLE other ()") }},
	} {
		t.Run(name, func(t *testing.T) {
			f := newLoneFile(t)
			f.setStandbyNames(strings.Replace(c.standby, "$NAME", f.Name, 1))
			f.Configure(plainDatabase + "sink: {file: events}\ncheckpoint: {interval: 1m}")
			bridge := f.Run()
			bridge.AwaitOutput("streaming")
			before := f.Query("SELECT pg_current_wal_insert_lsn()")
			c.commit(f)
			const isConfirmed = "SELECT (confirmed_flush_lsn > $2::pg_lsn)::text FROM pg_replication_slots WHERE slot_name = $1"
			f.AwaitQuery("true", isConfirmed, f.Name, before)
			if got := f.Query("SELECT (now() - backend_start < '30s')::text FROM pg_stat_replication"); got != "true" {
				t.Error("got a confirmation after the interval, want it before")
			}
			bridge.Stop()
		})
	}
}

// The checkpoint may be that of a copy of the server, and the file may have been lost since.
func TestTheCheckpointBesideAFileSkipsNoEvent(t *testing.T) {
	f := newPlainFile(t)
	earlier := f.Name + "_earlier"
	f.Exec("SELECT pg_copy_logical_replication_slot($1, $2)", f.Name, earlier)
	f.write("a2")
	f.catchUp()
	f.dropSlot()
	f.Exec("SELECT pg_copy_logical_replication_slot($1, $2)", earlier, f.Name)
	f.Check(os.Remove(f.path("events")))
	f.catchUp()
	f.expect("events", "a2")
}
