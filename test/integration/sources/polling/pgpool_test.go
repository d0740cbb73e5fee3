//go:build pooler

package polling

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// balanced is a database with a standby, behind a Pgpool-II that sends reads to the standby.
type balanced struct {
	*site.Site
	standby *site.Site
	through string // the DSN of Pgpool-II
}

func newBalanced(t *testing.T) balanced {
	t.Helper()
	primary := site.Postgres(t, servers.PostgresOptions{})
	s := site.On(t, primary)
	standby, err := primary.Standby(t.Context(), servers.StandbyOptions{Slot: "standby"})
	s.Check(err)
	t.Cleanup(func() { _ = standby.Close() })
	pool, err := servers.Pgpool(t.Context(), primary, standby)
	s.Check(err)
	t.Cleanup(func() { _ = pool.Close() })
	return balanced{s, &site.Site{T: t, DSN: standby.DSN(s.Name)}, "postgres://postgres@" + pool.Addr() + "/" + s.Name + "?sslmode=disable"}
}

// pauseStandby lets the standby catch up, and then keeps it there.
func (b balanced) pauseStandby() {
	b.T.Helper()
	b.standby.AwaitQuery("true", "SELECT pg_last_wal_replay_lsn() >= $1", b.Query("SELECT pg_current_wal_lsn()"))
	b.standby.Exec("SELECT pg_wal_replay_pause()")
	b.standby.AwaitQuery("paused", "SELECT pg_get_wal_replay_pause_state()")
}

// Pgpool-II answers all commands of a replication connection, except the one that starts a stream.
func TestNoSlotThroughPgpool(t *testing.T) {
	t.Parallel()
	const hint = "the DSN must name Postgres itself"
	b := newBalanced(t)
	d := &site.Deployment{Site: b.Site, Source: site.WAL, Broker: brokers.Webhook(b.Site)}
	direct := d.DSN
	use := func(dsn string) {
		d.DSN = dsn
		d.Use()
		d.DSN = direct
	}
	use(b.through)
	d.Do(1, "init", hint)
	if n := d.Query("SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'logical'"); n != "0" {
		t.Errorf("init has left %s slots", n)
	}

	use(direct)
	d.Do(0, "init")
	use(b.through)
	d.Do(1, "doctor", hint)
	d.Run().AwaitOutput(hint)
}

func TestSwitchThroughPgpool(t *testing.T) {
	t.Parallel()
	b := newBalanced(t)
	w := toFile(b.Site).setUp(bySnapshot.keys)
	b.standby.AwaitQuery("true", "SELECT pg_last_wal_replay_lsn() >= $1", b.Query("SELECT pg_current_wal_lsn()"))
	w.dsn = b.through
	w.configure(bySnapshot.keys).Do(1, "switch-to-wal", "the DSN must name Postgres itself")
	if got := w.Query("SELECT switched FROM walferry_poll.pollers"); got != "" {
		t.Errorf("polling has ended: %s", got)
	}
}

// An outdated standby does not have the dead letter that keeps a row from being deleted.
func TestStateThroughPgpool(t *testing.T) {
	t.Parallel()
	const keys = "on_poison: dead_letter"
	b := newBalanced(t)
	w := toFile(b.Site).setUp(keys)
	b.pauseStandby()
	w.dsn = b.through
	w.setUp(keys).run()
	w.Exec(strings.Replace(insert(0), "'0'", "to_json(repeat('x', 2000000))", 1) + insert(1))
	w.expect("1")
	w.AwaitQuery("1", "SELECT count(*) FROM walferry_state.dead_letters")
	if said := w.Do(0, "dlq list"); !rowName.MatchString(said) {
		t.Errorf("dlq list does not have the dead letter: %s", said)
	}
}

// An outdated standby would answer each question with no.
func TestQuestionsThroughPgpool(t *testing.T) {
	each(t, []way{bySnapshot, byStatus}, func(t *testing.T, way way) {
		b := newBalanced(t)
		w := toFile(b.Site).setUp(way.keys)
		b.pauseStandby()
		w.dsn = b.through
		p := w.configure(way.keys).run()
		w.awaitStatement("walferry:question")
		w.Exec(insert(1))
		w.expect("1")
		w.awaitStatement("walferry:question")
		b.standby.AwaitQuery("0", "SELECT count(*) FROM pg_stat_activity WHERE query ~ 'walferry:[q]uestion'")
		expectOneSession(p)
	})
}
