package integration

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/ops/setup"
	"github.com/walferry/walferry/internal/testkit/servers"
)

func retainsAnHour(c *config.Config) { c.Databases[0].Retain.MaxAge = time.Hour }

// awaitStandby waits until a standby streams from the world's server, and has everything that is committed by now.
func (w *world) awaitStandby() {
	w.t.Helper()
	end := w.walEnd()
	await(w.t, "the standby to have everything", func() error {
		if w.query("SELECT count(*)::text FROM pg_stat_replication WHERE application_name !~ '^walferry' AND replay_lsn >= $1::pg_lsn", end) == "0" {
			return errors.New("it lags")
		}
		return nil
	})
}

// Every command that makes a slot honours slot_without_failover, and init applies it to slots that exist.
func TestSlotWithoutFailover(t *testing.T) {
	w := newWorld(t, newest(t), retainsAnHour)
	db := &w.cfg.Databases[0]
	t.Cleanup(func() { w.dropSlot(db.RetentionName()) })
	mustHave := func(after, want string) {
		t.Helper()
		if got := w.query("SELECT string_agg(failover::text, ' ') FROM pg_replication_slots WHERE database = current_database() AND NOT temporary"); got != want {
			t.Errorf("after %s the slots have failover %s, want %s", after, got, want)
		}
	}
	mustHave("init without the option", "true true")

	db.SlotWithoutFailover = true
	w.doctorSays("slot_without_failover is set, but slot " + db.Slot + " has failover")
	r := w.run("")
	r.awaitState(bridge.Streaming)
	mustSay(t, w.setupError(), bridge.Fatal, "cannot be turned off while it is read", "stop every walferry")
	r.drain()
	w.awaitNoWalsender()
	want := w.order("k", "1")
	if did := w.init(); !slices.Contains(did, "turned failover off for slot "+db.Slot) {
		t.Errorf("init did %q, want it to turn failover off", did)
	}
	mustHave("init with the option", "false false")
	w.drainAll()
	w.mustPublish("order", want)

	for command, run := range map[string]func() error{
		"recover": func() error {
			_, err := w.recovering(t.Context(), recovery.Run, nil)
			return err
		},
		"init --backfill": func() error {
			_, err := w.recovering(t.Context(), setup.Backfill, func(o *recovery.Options) { o.AcceptGap = true })
			return err
		},
		"init": func() error {
			w.dropSlot(db.RetentionName())
			did, err := w.tryInit(true)
			if said := strings.Join(did, "\n"); strings.Contains(said, "turned failover off") {
				t.Errorf("init has made a slot with failover first:\n%s", said)
			}
			return err
		},
	} {
		w.dropOwnSlot()
		if err := run(); err != nil {
			t.Fatalf("%s: %v", command, err)
		}
		mustHave(command, "false false")
	}
}

func TestDoctorLooksAtTheStandbysOfTheDSN(t *testing.T) {
	primary := ownPostgres(t, "18", servers.PostgresOptions{})
	w := newWorld(t, primary.DSN("postgres"), nil)
	standby, err := primary.Standby(t.Context(), servers.StandbyOptions{Slot: physicalSlot, SyncSlots: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = standby.Close() })
	w.cfg.Databases[0].DSN = config.Secret(dsnOf(t, hosts(standby, primary), w.prefix))
	host := fmt.Sprint("127.0.0.1:", standby.Port())
	awaitReport := func(part string) {
		t.Helper()
		await(t, "doctor to say "+part, func() error {
			w.exec("SELECT pg_log_standby_snapshot()")
			w.drainAll()
			err := standby.SetConf(t.Context(), nil) // which makes it look at the primary's slots
			if _, all := w.doctor(0); !strings.Contains(all, part) {
				return errors.New(all)
			}
			return err
		})
	}
	awaitReport("ok standby: " + host + " has a copy of slot " + w.prefix)

	w.awaitNoWalsender()
	w.cfg.Databases[0].SlotWithoutFailover = true
	w.init()
	awaitReport("warning standby: " + host + " lacks slot " + w.prefix)

	if err := standby.Stop("fast"); err != nil {
		t.Fatal(err)
	}
	w.doctorSays("note standby: " + host + " is not checked")
}
