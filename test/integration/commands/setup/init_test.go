package setup

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

// What init says of rows that no slot will send.
func neverSent(table string) string {
	return "note: " + table + " has rows. Rows from before walferry had the table, or from before the slot existed, are never sent"
}

// olderRows is neverSent with its advice, which does not hold after an accepted gap.
func olderRows(table string) string {
	return neverSent(table) + ". Once the bridge runs, `walferry repair` publishes them. If consumers do not need them, run `walferry settle --assume-delivered` instead"
}

func mustDo(t *testing.T, did []string, want ...string) {
	t.Helper()
	if got, want := strings.Join(did, "\n"), strings.Join(want, "\n"); got != want {
		t.Errorf("init did\n%s\nwant\n%s", got, want)
	}
}

func TestInitMakesOnlyWhatIsMissing(t *testing.T) {
	world.Parallel(t)
	world.OnEveryPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", func(c *config.Config) {
			outbox := c.Databases[0].Outbox[0]
			outbox.Table = "public.Out Box"
			outbox.Columns[decode.RolePayload] = "Body"
			c.Databases[0].Outbox = append(c.Databases[0].Outbox, outbox)
		})
		slot := "slot " + w.Prefix
		mustDo(t, w.Commands().Init(), `created table "public"."outbox"`, `created table "public"."Out Box"`, `created publication "walferry"`,
			"created "+slot, world.FirstCheckpoint)
		catalog := func() string {
			return w.Query(`SELECT concat_ws(' ', (SELECT string_agg(oid::text, ' ' ORDER BY oid) FROM pg_class WHERE relname IN ('outbox', 'Out Box')),
				(SELECT oid FROM pg_publication), (SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = $1))`, w.Prefix)
		}
		before := catalog()
		exists := []string{`table "public"."outbox" exists`, `table "public"."Out Box" exists`, `publication "walferry" exists`, slot + " exists"}
		mustDo(t, w.Commands().Init(), exists...)
		if after := catalog(); after != before {
			t.Errorf("the second init changed %q to %q", before, after)
		}

		want := w.Order("k", "1")
		mustDo(t, w.Commands().Init(), exists...)
		w.Exec(`ALTER PUBLICATION walferry DROP TABLE "Out Box"`)
		mustDo(t, w.Commands().Init(), exists[0], exists[1], exists[2], `added "public"."Out Box" to publication "walferry"`, exists[3])
		want = world.Concat(want, w.Emit(`INSERT INTO "Out Box" (aggregatetype, aggregateid, type, "Body") VALUES ('order', 'k', 'T', '2') RETURNING id::text, aggregateid, "Body"::text`))
		w.Exec("SELECT pg_drop_replication_slot($1)", w.Prefix)
		if did, err := w.Commands().TryInit(false); len(did) != 0 || world.AsError(t, err).Class != bridge.Gap {
			t.Errorf("init did %q: %v, want it to refuse a new slot in the place of one that had a checkpoint", did, err)
		}
		did, err := w.Commands().TryInit(true)
		if err != nil {
			t.Error(err)
		}
		mustDo(t, did, exists[0], exists[1], exists[2], "created "+slot, neverSent(`"public"."outbox"`), neverSent(`"public"."Out Box"`), world.KeptCheckpoint, world.FirstCheckpoint)
		w.DrainAll()
		if records := w.Records(); len(records) != 0 {
			t.Errorf("%d records are older than the slot, want 0 of %d", len(records), len(want))
		}
	})
}

func TestInitWithMessagesOnly(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", func(c *config.Config) { c.Databases[0].Outbox = nil })
		mustDo(t, w.Commands().Init(), `created publication "walferry"`, "created slot "+w.Prefix, world.FirstCheckpoint)
		w.Exec(`SELECT pg_logical_emit_message(true, 'outbox', '{"id":"m","aggregatetype":"order","aggregateid":"k","payload":1}')`)
		w.DrainAll()
		w.MustPublish("order", []world.Content{{ID: "m", Key: "k", Value: "1"}})
	})
}

// A slot is created after every transaction that is open. An init that does not want to
// wait leaves no slot behind, which would keep WAL for nobody.
func TestInitWaitsForOpenTransactions(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec("CREATE TABLE other (id int)")
	blocker, err := pgx.Connect(t.Context(), world.DSNOf(t, w.Admin, w.Prefix))
	if err != nil {
		t.Fatal(err)
	}
	defer blocker.Close(t.Context())
	if _, err := blocker.Exec(t.Context(), "BEGIN; INSERT INTO other VALUES (1)"); err != nil {
		t.Fatal(err)
	}
	path := w.ConfigFile("")
	awaitSlots := func(want string) {
		t.Helper()
		world.Await(t, want+" slots", func() error {
			if got := w.Query("SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix); got != want {
				return errors.New(got + " slots")
			}
			return nil
		})
	}
	c := world.Walferry(t, "init", "--config", path)
	awaitSlots("1") // that is not finished
	if err := c.Cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	stdout, stderr := c.Exit(1)
	if !strings.Contains(stdout, "shop: "+world.OpenTransactions+w.Prefix+"\n") || !strings.Contains(stderr, `slot "`+w.Prefix+`" was not created in time`) {
		t.Errorf("init says %q, %q", stdout, stderr)
	}
	awaitSlots("0")
	if _, err := blocker.Exec(t.Context(), "COMMIT"); err != nil {
		t.Fatal(err)
	}
	stdout, _ = world.Walferry(t, "init", "--config", path).Exit(0)
	if !strings.Contains(stdout, "shop: created slot "+w.Prefix+"\n") || !strings.Contains(stdout, "`walferry run --config "+path+"`") {
		t.Errorf("init says %q", stdout)
	}
}

func TestCheckpointTopicWithAnotherPolicyIsToldAtInit(t *testing.T) {
	w := world.Bare(t, world.Newest(t), "", func(c *config.Config) { c.Checkpoint.Topic = "deleting.checkpoints" })
	if _, err := w.Kafka().Admin().CreateTopic(t.Context(), 1, 1, nil, w.Cfg.Checkpoint.Topic); err != nil {
		t.Fatal(err)
	}
	did, err := w.Commands().TryInit(false)
	if len(did) != 0 || !strings.Contains(world.AsError(t, err).Hint, "--add-config cleanup.policy=compact") {
		t.Errorf("init did %q: %v, want it to say how to correct the topic", did, err)
	}
}
