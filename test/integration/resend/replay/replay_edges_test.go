package replay

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
	"github.com/walferry/walferry/sink/kafka/kafkastate"
)

// slowReplay begins a replay of n events of one transaction, 100 a second, and returns what it left to resume after the function
// has run.
func slowReplay(w *world.World, n int, meanwhile func(id string)) *replay.State {
	w.T.Helper()
	w.DrainAll()
	from := w.Commands().Window().To
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'T', to_jsonb(n) FROM generate_series(1, $1) n", n)
	w.DrainAll()
	ctx, stop := context.WithCancel(w.T.Context())
	ended := make(chan error, 1)
	go func() {
		_, err := replay.Run(ctx, replay.Options{
			DB: w.Open(), Request: replay.Request{FromLSN: from}, Target: replay.Target{Prefix: "replay."}, Rate: 100, Say: func(string) {},
		})
		ended <- err
	}()
	var state *replay.State
	world.Await(w.T, "a part of it to be replayed", func() error {
		if len(w.Kafka().Replayed()) < 50 || len(w.Commands().Window().Interrupted) != 1 {
			return errors.New("not yet")
		}
		state = w.Commands().Window().Interrupted[0]
		return nil
	})
	meanwhile(state.ID)
	stop()
	if err := <-ended; err == nil {
		w.T.Fatal("the replay came to its end")
	}
	return w.Commands().Window().Interrupted[0]
}

// A replay at a low rate keeps what it has reached although no chunk of events is full, and is not disturbed by what becomes of the
// publication. Where its end or what it has reached is no part of the server's history any more it is not resumed.
func TestReplayIsResumedWhereItWas(t *testing.T) {
	world.Parallel(t)
	w := world.Retained(t, world.Newest(t), nil)
	state := slowReplay(w, 3000, func(id string) { // 30 s, of which it gets one or two
		w.Exec("CREATE TABLE other (x int)")
		w.Exec("ALTER PUBLICATION walferry ADD TABLE other")
		w.Exec("ALTER PUBLICATION walferry DROP TABLE other")
		world.Await(t, "what is reached to be kept", func() error {
			if s := w.Commands().Window().Interrupted[0]; s.OpenIndex < 50 {
				return fmt.Errorf("it is %+v", s)
			}
			return nil
		})
	})
	cfg, err := w.Open().Store.(kafkastate.Store).Config("")
	if err != nil {
		t.Fatal(err)
	}
	notes := &checkpointtopic.Notes{Config: cfg}
	defer notes.Close()
	resume := func(edit func(*replay.State)) error {
		t.Helper()
		s := *state
		edit(&s)
		value, err := json.Marshal(s)
		if err == nil {
			err = notes.Put(t.Context(), cfg.Key+"/replay/"+s.ID, value)
		}
		if err != nil {
			t.Fatal(err)
		}
		_, err = w.Commands().Replaying(func(o *replay.Options) {
			o.Resume = s.ID
			o.RateGiven = true
		})
		return err
	}
	before := len(w.Kafka().Replayed())
	for what, edit := range map[string]func(*replay.State){
		"a cluster":  func(s *replay.State) { s.SystemID = "1" },
		"a timeline": func(s *replay.State) { s.Timeline += 7 },
	} {
		if err := resume(edit); err == nil || !strings.Contains(err.Error(), "this server does not have its WAL") {
			t.Errorf("resumed on %s that is another: %v", what, err)
		}
	}
	if n := len(w.Kafka().Replayed()); n != before {
		t.Errorf("%d events were replayed", n-before)
	}
	if err := resume(func(*replay.State) {}); err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, r := range w.Kafka().Replayed() {
		seen[world.Header(r, "walferry-position")] = true
	}
	if again := len(w.Kafka().Replayed()) - len(seen); len(seen) != 3000 || again > 150 {
		t.Errorf("%d events were replayed, want 3000, and %d again", len(seen), again)
	}
}

// The copy of the slot lets go of what is replayed: however slow a replay is, the server does not keep for it what lies after.
func TestReplayLetsGoOfWAL(t *testing.T) {
	world.Parallel(t)
	w := world.Retained(t, world.Newest(t), nil)
	w.DrainAll()
	from := w.Commands().Window().To
	for n := range 120 { // the replay would take 30 s
		w.Order("k", fmt.Sprint(n))
	}
	w.DrainAll()
	to := w.Commands().Window().To
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		_, err := replay.Run(ctx, replay.Options{
			DB: w.Open(), Request: replay.Request{FromLSN: from}, Target: replay.Target{Prefix: "replay."}, Rate: 4, Say: func(string) {},
		})
		ended <- err
	}()
	world.Await(t, "the copy to move", func() error {
		at := w.Query("SELECT coalesce(max(confirmed_flush_lsn), '0/0')::text FROM pg_replication_slots WHERE slot_name LIKE 'walferry_replay_%' AND database = $1", w.Prefix)
		if lsn := world.LSNOf(t, at); lsn <= from || lsn >= to {
			return fmt.Errorf("it stands at %s, the replay is of %s to %s", at, from, to)
		}
		return nil
	})
	stop()
	if err := <-ended; err == nil {
		t.Error("the replay came to its end")
	}
	if at := w.Query("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = $1", w.Prefix+"_retain"); world.LSNOf(t, at) > from {
		t.Errorf("the retention slot has moved to %s", at)
	}
}

// What cannot be is refused, and not replayed as nothing.
func TestReplayRefusesWhatCannotBe(t *testing.T) {
	world.Parallel(t)
	w := world.Retained(t, world.Newest(t), nil)
	w.DrainAll()
	first := w.Commands().Window().To
	w.Order("k", "1")
	w.DrainAll()
	last := w.Commands().Window().To
	w.Order("k", "2")
	w.DrainAll()
	w.Commands().MustRefuse(replay.Request{FromLSN: last, ToLSN: first}, "where the replay begins")
	w.Commands().MustRefuse(replay.Request{FromLSN: first, ToTime: time.Now().Add(-48 * time.Hour)}, "outside of what can be replayed")
	for prefix, says := range map[string]string{
		"my replay/":             "choose another --topic-prefix",
		strings.Repeat("x", 240): "choose another --topic-prefix", // and the name of the topic is too long
	} {
		report, err := w.Commands().Replaying(func(o *replay.Options) { o.Request.FromLSN, o.Target.Prefix = first, prefix })
		if err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("prefix %q: %v, %+v", prefix, err, report)
		}
	}
	_, stderr := world.Walferry(t, "replay", "--config", w.ConfigFile(""), "--from-time", "2126-11-30T00:00:00Z").Exit(64)
	if !strings.Contains(stderr, "is in the future") {
		t.Errorf("a time of the future: %s", stderr)
	}
	small := "1000"
	topic := "replay." + w.Prefix + ".order"
	if _, err := w.Kafka().Admin().CreateTopic(t.Context(), 1, 1, map[string]*string{"max.message.bytes": &small}, topic); err != nil {
		t.Fatal(err)
	}
	w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'order', 'k', 'T', to_jsonb(string_agg(md5(n::text), '')) FROM generate_series(1, 200) n`)
	w.DrainAll()
	_, err := w.Commands().Replaying(func(o *replay.Options) { o.Request.FromLSN = first })
	if err == nil || !strings.Contains(err.Error(), "set max.message.bytes") || strings.Contains(err.Error(), "poison") {
		t.Errorf("a record that the brokers refuse: %v", err)
	}
}

// No row is left out because the table had other columns when it was written.
func TestReplayOfRowsWithoutAColumn(t *testing.T) {
	world.Parallel(t)
	w := world.Retained(t, world.Newest(t), nil)
	w.Order("k", "0")
	w.DrainAll()
	from := w.Commands().Window().To
	w.Order("k", "1")
	w.DrainAll()
	w.Exec("ALTER TABLE outbox ADD COLUMN tenant text")
	w.Order("k", "2")
	w.DrainAll()
	outbox := &w.Cfg.Databases[0].Outbox[0]
	topic := outbox.Topic
	outbox.Topic += ".{tenant}"
	w.Commands().MustRefuse(replay.Request{FromLSN: from}, "public.outbox.tenant: is not among the columns", "outbox.headers")
	outbox.Topic, outbox.Headers = topic, map[string]string{"tenant": "tenant"} // a header needs no value
	if report, err := w.Commands().Replaying(func(o *replay.Options) { o.Request.FromLSN = from }); err != nil || report.Events != 2 {
		t.Errorf("%+v, %v; want 2 events", report, err)
	}
}
