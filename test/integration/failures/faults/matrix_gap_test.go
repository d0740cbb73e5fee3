//go:build faults

package faults

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/world"
)

// What a process ends with.
const (
	exitFailed = 1
	exitGap    = 67
)

// refuses makes sure that the process stops with an exit code, says all the parts, and confirms nothing.
func refuses(w *world.World, code int, parts ...string) {
	w.T.Helper()
	const confirmed = "SELECT coalesce(max(confirmed_flush_lsn)::text, '') FROM pg_replication_slots WHERE slot_name = $1"
	before := w.Query(confirmed, w.Prefix)
	world.MustExit(w.T, code, []string{"run", "--config", w.ConfigFile("")}, parts...)
	if after := w.Query(confirmed, w.Prefix); after != before {
		w.T.Errorf("%s is confirmed, it was %s", after, before)
	}
}

// goesOn makes sure that the process delivers what comes, once it is told to with a flag.
func goesOn(w *world.World, flag string, before []world.Content) {
	w.T.Helper()
	late := w.Order("k", `"late"`)
	args := []string{"run", "--config", w.ConfigFile(""), "--until-lsn", w.Postgres().WALEnd()}
	if flag != "" {
		args = append(args, flag)
	}
	world.Walferry(w.T, args...).Exit(0)
	w.MustPublish("order", world.Concat(before, late))
}

// deliver delivers one event and leaves the slot to others.
func deliver(w *world.World) []world.Content {
	w.T.Helper()
	e := w.Order("k", "1")
	w.DrainAll()
	w.Postgres().AwaitNoWalsender()
	return e
}

// mustBeCheckpointed fails if more is confirmed than the checkpoint says.
func mustBeCheckpointed(w *world.World) {
	w.T.Helper()
	confirmed := w.Postgres().Confirmed()
	c, err := w.Open().ReadCheckpoint(w.T.Context())
	if err != nil || c == nil {
		w.T.Fatalf("no checkpoint: %v", err)
	}
	if confirmed > c.Pos {
		w.T.Errorf("%s is confirmed, the checkpoint says %s", confirmed, c.Pos)
	}
}

// recreateSlot has a slot of the same name that stands elsewhere.
func recreateSlot(f *faultRun) {
	for name, change := range map[string]string{
		"recreated": "SELECT pg_drop_replication_slot('SLOT'); SELECT pg_create_logical_replication_slot('SLOT', 'pgoutput')",
		"advanced":  "SELECT pg_replication_slot_advance('SLOT', pg_current_wal_lsn())",
	} {
		f.Run(name, func(t *testing.T) {
			world.OnEveryPostgres(t, func(t *testing.T, admin string) {
				w := world.New(t, admin, nil)
				before := deliver(w)
				w.Order("k", `"in the gap"`)
				execEach(w, change)
				for range 2 {
					refuses(w, exitGap, "ahead of the checkpoint", "--accept-gap")
				}
				goesOn(w, "--accept-gap", before)
			})
		})
	}
}

// execEach runs statements, each in a transaction of its own, with the slot's name in them.
func execEach(w *world.World, sql string) {
	w.T.Helper()
	for _, statement := range strings.Split(strings.ReplaceAll(sql, "SLOT", w.Prefix), "; ") {
		w.Exec(statement)
	}
}

// changePublication changes the publication and changes it back, while the process runs and while it does not.
func changePublication(f *faultRun) {
	changes := map[string]string{
		"recreated":     "DROP PUBLICATION walferry; CREATE PUBLICATION walferry FOR TABLE outbox WITH (publish = 'insert')",
		"table removed": "ALTER PUBLICATION walferry DROP TABLE outbox; ALTER PUBLICATION walferry ADD TABLE outbox",
	}
	for name, change := range changes {
		f.Run(name, func(t *testing.T) {
			world.OnEveryPostgres(t, func(t *testing.T, admin string) {
				t.Run("while down", func(t *testing.T) {
					w := world.New(t, admin, nil)
					before := deliver(w)
					execEach(w, change)
					refuses(w, exitGap, "publication")
					goesOn(w, "--accept-gap", before)
				})
				t.Run("while running", func(t *testing.T) {
					w := world.New(t, admin, nil)
					before := w.Order("k", "1")
					addr := world.FreeAddr(t)
					c := world.Walferry(t, "run", "--config", w.ConfigFile(addr))
					w.AwaitCaughtUp()
					execEach(w, change)
					_, stderr := c.Exit(exitGap)
					mustSayAll(t, stderr, "publication")
					refuses(w, exitGap, "publication")
					goesOn(w, "--accept-gap", before)
				})
			})
		})
	}
	f.Run("with an event in between", func(t *testing.T) { world.OnEveryPostgres(t, withoutPublication) })
}

// withoutPublication has an event that was written while there was no publication: it cannot be read, neither may it be
// left out.
func withoutPublication(t *testing.T, admin string) {
	w := world.New(t, admin, nil)
	before := deliver(w)
	w.Exec("DROP PUBLICATION walferry")
	w.Order("k", `"in the gap"`)
	written := w.Postgres().InsertLSN()
	w.Exec("CREATE PUBLICATION walferry FOR TABLE outbox WITH (publish = 'insert')")
	w.Order("k", `"late"`)
	refuses(w, exitGap, "publication")
	// A gap can be accepted; what cannot be decoded stops it all the same.
	world.MustExit(t, exitFailed, []string{"run", "--config", w.ConfigFile(""), "--accept-gap"}, "publication")
	w.Postgres().MustNotReach(written)
	w.MustPublish("order", before)
}

// dropTable takes the table out of the publication while the process runs, and leaves it out.
func dropTable(f *faultRun) {
	world.OnEveryPostgres(f.T, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		before := w.Order("k", "1")
		c := world.Walferry(t, "run", "--config", w.ConfigFile(""))
		w.AwaitCaughtUp()
		w.Exec("ALTER PUBLICATION walferry DROP TABLE outbox")
		began := time.Now()
		w.Order("k", `"in the gap"`)
		_, stderr := c.Exit(exitFailed)
		took := time.Since(began)
		f.recoveries = append(f.recoveries, took)
		if took > 10*time.Second {
			t.Errorf("noticed after %s, the watch looks every 5 s", took)
		}
		mustSayAll(t, stderr, `does not contain table "public"."outbox"`)
		w.Exec("ALTER PUBLICATION walferry ADD TABLE outbox")
		refuses(w, exitGap, "taken out of the publication")
		goesOn(w, "--accept-gap", before)
	})
	f.note("(until it stopped)")
}

// loseCheckpoint deletes the checkpoints, and has one that is no checkpoint.
func loseCheckpoint(f *faultRun) {
	f.Run("deleted while down", func(t *testing.T) {
		w := world.New(t, world.Newest(t), nil)
		before := deliver(w)
		deleteCheckpoints(w)
		for range 2 {
			refuses(w, exitFailed, "no checkpoint", "--adopt-slot")
		}
		goesOn(w, "--adopt-slot", before)
	})
	f.Run("deleted while running", func(t *testing.T) {
		w := world.New(t, world.Newest(t), nil)
		l := w.StartLoad(world.NewSeed(t))
		c := w.Daemon("")
		c.AwaitStreaming()
		l.More(50)
		deleteCheckpoints(w)
		l.More(50)
		select {
		case <-c.Done:
		case <-time.After(world.Patience):
			t.Fatal("it goes on without checkpoints")
		}
		t.Logf("it ended with %s", c.Cmd.ProcessState)
		confirmed := w.Postgres().Confirmed()
		refuses(w, exitFailed, "checkpoint")
		if now := w.Postgres().Confirmed(); now != confirmed {
			t.Errorf("%s is confirmed without checkpoints, it was %s", now, confirmed)
		}
		w.Cfg.Kafka.Brokers = world.SharedKafka()
		l.Stop()
		world.Walferry(t, "run", "--adopt-slot", "--config", w.ConfigFile(""), "--until-lsn", w.Postgres().WALEnd()).Exit(0)
		w.Daemon("")
		l.Audit()
	})
	f.Run("corrupted", func(t *testing.T) {
		for name, value := range map[string]string{"no JSON": "\x00secret", "another version": `{"version":99}`, "nothing in it": "{}"} {
			t.Run(name, func(t *testing.T) {
				w := world.New(t, world.Newest(t), nil)
				deliver(w)
				client, err := kgo.NewClient(kgo.SeedBrokers(w.Cfg.Kafka.Brokers...))
				if err != nil {
					t.Fatal(err)
				}
				defer client.Close()
				key := w.Cfg.Databases[0].Name + "/" + w.Cfg.Databases[0].Slot
				if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: w.Cfg.Checkpoint.Topic, Key: []byte(key), Value: []byte(value)}).FirstErr(); err != nil {
					t.Fatal(err)
				}
				refuses(w, exitFailed, "the checkpoint cannot be used")
			})
		}
	})
}

func deleteCheckpoints(w *world.World) {
	w.T.Helper()
	if _, err := w.Kafka().Admin().DeleteTopic(w.T.Context(), w.Cfg.Checkpoint.Topic); err != nil {
		w.T.Fatal(err)
	}
	world.Await(w.T, "the checkpoints to be gone", func() error {
		topics, err := w.Kafka().Admin().ListTopics(context.Background(), w.Cfg.Checkpoint.Topic)
		if err == nil && topics.Has(w.Cfg.Checkpoint.Topic) && topics[w.Cfg.Checkpoint.Topic].Err == nil {
			err = errors.New("the topic is there")
		}
		return err
	})
}

func mustSayAll(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("it does not say %q:\n%s", part, text)
		}
	}
}
