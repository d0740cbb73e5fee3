package setup

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// Every command that makes a slot honours slot_without_failover, and init applies it to slots that exist.
func TestSlotWithoutFailover(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), world.RetainsAnHour)
	db := &w.Cfg.Databases[0]
	t.Cleanup(func() { w.Postgres().DropSlot(db.RetentionName()) })
	mustHave := func(after, want string) {
		t.Helper()
		if got := w.Query("SELECT string_agg(failover::text, ' ') FROM pg_replication_slots WHERE database = current_database() AND NOT temporary"); got != want {
			t.Errorf("after %s the slots have failover %s, want %s", after, got, want)
		}
	}
	mustHave("init without the option", "true true")

	db.SlotWithoutFailover = true
	w.Commands().DoctorSays("slot_without_failover is set, but slot " + db.Slot + " has failover")
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	world.MustSay(t, w.Commands().SetupError(), bridge.Fatal, "cannot be turned off while it is read", "stop every walferry")
	r.Drain()
	w.Postgres().AwaitNoWalsender()
	want := w.Order("k", "1")
	if did := w.Commands().Init(); !slices.Contains(did, "turned failover off for slot "+db.Slot) {
		t.Errorf("init did %q, want it to turn failover off", did)
	}
	mustHave("init with the option", "false false")
	w.DrainAll()
	w.MustPublish("order", want)

	for command, run := range map[string]func() error{
		"recover": func() error {
			_, err := w.Commands().Recovering(t.Context(), recovery.Run, nil)
			return err
		},
		"init --backfill": func() error {
			_, err := w.Commands().Recovering(t.Context(), setup.Backfill, func(o *recovery.Options) { o.DB.AcceptGap = true })
			return err
		},
		"init": func() error {
			w.Postgres().DropSlot(db.RetentionName())
			did, err := w.Commands().TryInit(true)
			if said := strings.Join(did, "\n"); strings.Contains(said, "turned failover off") {
				t.Errorf("init has made a slot with failover first:\n%s", said)
			}
			return err
		},
	} {
		w.Postgres().DropOwnSlot()
		if err := run(); err != nil {
			t.Fatalf("%s: %v", command, err)
		}
		mustHave(command, "false false")
	}
}

func TestDoctorLooksAtTheStandbysOfTheDSN(t *testing.T) {
	world.Parallel(t)
	primary := world.OwnPostgres(t, servers.NewestPostgres, servers.PostgresOptions{})
	w := world.New(t, primary.DSN("postgres"), nil)
	standby, err := primary.Standby(t.Context(), servers.StandbyOptions{Slot: world.PhysicalSlot, SyncSlots: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = standby.Close() })
	const unchecked = "1 standby server outside of the DSN is not checked"
	if said, _ := world.Walferry(t, "doctor", "--config", w.ConfigFile("")).Exit(0); !strings.Contains(said, unchecked) {
		t.Errorf("with one host, doctor does not say %q:\n%s", unchecked, said)
	}

	w.Cfg.Databases[0].DSN = config.Secret(world.DSNOf(t, world.Hosts(standby, primary), w.Prefix))
	host := fmt.Sprint("127.0.0.1:", standby.Port())
	awaitReport := func(part string) {
		t.Helper()
		world.Await(t, "doctor to say "+part, func() error {
			w.Exec("SELECT pg_log_standby_snapshot()")
			w.DrainAll()
			err := standby.SetConf(t.Context(), nil) // which makes it look at the primary's slots
			if _, all := w.Commands().Doctor(0); !strings.Contains(all, part) {
				return errors.New(all)
			}
			return err
		})
	}
	awaitReport("ok standby: " + host + " has a copy of slot " + w.Prefix)
	if _, all := w.Commands().Doctor(0); strings.Contains(all, "outside of the DSN") {
		t.Errorf("with all hosts, doctor misses a standby:\n%s", all)
	}

	w.Postgres().AwaitNoWalsender()
	w.Cfg.Databases[0].SlotWithoutFailover = true
	w.Commands().Init()
	awaitReport("warning standby: " + host + " lacks slot " + w.Prefix)

	if err := standby.Stop("fast"); err != nil {
		t.Fatal(err)
	}
	w.Commands().DoctorSays("note standby: " + host + " is not checked")
}
