package world

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/wiring"
)

// replayedRange is one replay, of which every event must be there.
type replayedRange struct {
	prefix string
	rng    replay.Range
	killed bool
}

// ReplayingUnderLoad replays n times from positions that were saved while a bridge runs under load; some of the replays are killed, and
// resumed. Each must have exactly what the bridge has published from the one position to the other.
func ReplayingUnderLoad(t *testing.T, admin string, n int, random *rand.Rand) (events, copies int) {
	w := Retained(t, admin, func(c *config.Config) { c.Checkpoint.Interval = 200 * time.Millisecond })
	l := w.StartLoad(random)
	c := Walferry(t, "run", "--config", w.ConfigFile(""))
	Await(t, "a checkpoint after the start of the retention slot", func() error {
		if span := w.Commands().Window(); span.To <= span.From {
			return fmt.Errorf("from %s to %s can be replayed", span.From, span.To)
		}
		return nil
	})
	o := w.Wiring()
	var ranges []replayedRange
	for round := range n {
		l.More(50)
		saved, err := replay.Save(t.Context(), wiring.Process{}.Open(o), fmt.Sprintf("save-%d", round), false)
		if err != nil {
			t.Fatal(err)
		}
		l.More(50)
		Await(t, "a later checkpoint", func() error {
			if to := w.Commands().Window().To; to <= saved.Pos {
				return fmt.Errorf("it is at %s, as %s was saved", to, saved.Pos)
			}
			return nil
		})
		r := replayedRange{prefix: fmt.Sprintf("r%d.", round), killed: random.IntN(3) == 0}
		ask := replay.Request{FromName: fmt.Sprintf("save-%d", random.IntN(round+1))}
		to := w.Commands().Window().To
		if random.IntN(2) == 0 {
			ask.ToLSN = to
		}
		confirmed := w.Postgres().Confirmed()
		if r.killed {
			r.rng = w.Commands().killReplay(r.prefix, ask.FromName, random)
		} else {
			report, err := w.Commands().Replaying(func(o *replay.Options) { o.Request, o.Target.Prefix = ask, r.prefix })
			if err != nil {
				t.Fatalf("round %d, %+v: %v", round, ask, err)
			}
			r.rng = report.Range
		}
		if now := w.Postgres().Confirmed(); now < confirmed {
			t.Errorf("round %d: the slot of the bridge stood at %s, and stands at %s", round, confirmed, now)
		}
		ranges = append(ranges, r)
		w.Commands().MustRefuse(replay.Request{FromLSN: w.Commands().Window().From - 1}, "outside of what can be replayed")
	}
	l.Audit()
	if sessions := len(c.LogLines("streaming")); sessions != 1 {
		t.Errorf("the bridge has had %d sessions, want 1", sessions)
	}
	c.Terminate()
	Await(t, "the copies of the slot to be gone", func() error {
		if left := w.Query("SELECT coalesce(string_agg(slot_name, ' '), '') FROM pg_replication_slots WHERE slot_name LIKE 'walferry_replay_%' AND database = $1", w.Prefix); left != "" {
			return errors.New(left)
		}
		return nil
	})
	live := map[walPosition]*kgo.Record{}
	w.EachRecord(func(r *kgo.Record) { live[positionOf(t, r)] = r })
	for _, r := range ranges {
		copies += w.Kafka().compareReplay(r, live)
	}
	return len(live), copies
}

// killReplay kills a replay, and resumes it until it has come to its end.
func (cmds Commands) killReplay(prefix, from string, random *rand.Rand) replay.Range {
	cmds.w.T.Helper()
	c := Walferry(cmds.w.T, "replay", "--config", cmds.w.ConfigFile(""), "--from", from, "--topic-prefix", prefix, "--rate", "2000")
	<-time.After(time.Duration(500+random.IntN(2500)) * time.Millisecond)
	_ = c.Cmd.Process.Kill() // it may have come to its end
	<-c.Done
	var interrupted *replay.State
	for _, s := range cmds.Window().Interrupted {
		if s.Target.Prefix == prefix {
			interrupted = s
		}
	}
	if interrupted == nil { // killed before it began, or after its end
		report, err := cmds.Replaying(func(o *replay.Options) { o.Request.FromName, o.Target.Prefix = from, prefix })
		if err != nil {
			cmds.w.T.Fatal(err)
		}
		return report.Range
	}
	var err error
	AwaitWithin(cmds.w.T, Patience, "the replay to be resumed", func() error { // Postgres may not have noticed yet that the other is gone
		_, err = cmds.Replaying(func(o *replay.Options) {
			o.Resume = interrupted.ID
			o.Request = replay.Request{}
			o.RateGiven = true
		})
		if err != nil && strings.Contains(err.Error(), "already exists") {
			return err
		}
		return nil
	})
	if err != nil {
		cmds.w.T.Fatal(err)
	}
	return interrupted.Range
}

func positionOf(t *testing.T, r *kgo.Record) walPosition {
	t.Helper()
	p, err := parsePosition(Header(r, "walferry-position"))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// compareReplay fails unless a replay has all events of its range, each as it was published first, and nothing else.
func (k Kafka) compareReplay(r replayedRange, live map[walPosition]*kgo.Record) (copies int) {
	k.w.T.Helper()
	replays := *k.w
	replays.Prefix = r.prefix + k.w.Prefix
	seen, last := map[walPosition]bool{}, map[string]walPosition{}
	replays.EachRecord(func(rec *kgo.Record) {
		copies++
		at := positionOf(k.w.T, rec)
		original := live[at]
		switch {
		case original == nil || at.commit < r.rng.From || at.commit >= r.rng.To:
			k.w.T.Errorf("%s: event %v is not of %s to %s", r.prefix, at, r.rng.From, r.rng.To)
			return
		case rec.Topic != r.prefix+original.Topic, string(rec.Key) != string(original.Key), string(rec.Value) != string(original.Value), Header(rec, "id") != Header(original, "id"):
			k.w.T.Errorf("%s: event %v is not as it was published", r.prefix, at)
		}
		where := fmt.Sprintf("%s/%d", rec.Topic, rec.Partition)
		if !seen[at] && at.compare(last[where]) <= 0 {
			k.w.T.Errorf("%s: event %v came behind %v", r.prefix, at, last[where])
		}
		if !seen[at] {
			last[where] = at
		}
		seen[at] = true
	})
	want := 0
	for at := range live {
		if at.commit >= r.rng.From && at.commit < r.rng.To {
			want++
		}
	}
	if len(seen) != want || copies != want && !r.killed {
		k.w.T.Errorf("%s: %d events in %d records from %s to %s, want %d (killed %t)", r.prefix, len(seen), copies, r.rng.From, r.rng.To, want, r.killed)
	}
	k.w.T.Logf("%s%d events from %s to %s, %d of them again after a kill", r.prefix, len(seen), r.rng.From, r.rng.To, copies-len(seen))
	return copies
}

// Retaining makes a world keep WAL for replays.
func Retaining(c *config.Config) { c.Databases[0].Retain.MaxBytes = 1 << 30 }

// Retained returns a world that keeps WAL, and lets go of it in the end.
func Retained(t *testing.T, admin string, edit func(*config.Config)) *World {
	t.Helper()
	w := New(t, admin, func(c *config.Config) {
		Retaining(c)
		if edit != nil {
			edit(c)
		}
	})
	t.Cleanup(func() { w.Postgres().DropSlot(w.Prefix + "_retain") })
	return w
}

// Replaying runs a replay of the world in this process.
func (cmds Commands) Replaying(edit func(*replay.Options)) (*replay.Report, error) {
	cmds.w.T.Helper()
	o := replay.Options{DB: cmds.w.Open(), Target: replay.Target{Prefix: "replay."}, Say: func(string) {}}
	edit(&o)
	return replay.Run(cmds.w.T.Context(), o)
}

// Replayed returns what is in the topics that a replay has written to, in each partition's order.
func (k Kafka) Replayed() []*kgo.Record {
	k.w.T.Helper()
	replays := *k.w
	replays.Prefix = "replay." + k.w.Prefix
	return replays.Records()
}

// Window is what can be replayed of the world.
func (cmds Commands) Window() *replay.Window {
	cmds.w.T.Helper()
	window, err := replay.ReadWindow(cmds.w.T.Context(), cmds.w.Open())
	if err != nil {
		cmds.w.T.Fatal(err)
	}
	return window
}

// MustRefuse fails unless a replay ends with an error that says this, before it has published anything.
func (cmds Commands) MustRefuse(ask replay.Request, parts ...string) {
	cmds.w.T.Helper()
	before := len(cmds.w.Kafka().Replayed())
	_, err := cmds.Replaying(func(o *replay.Options) { o.Request = ask })
	if err == nil {
		cmds.w.T.Fatalf("%+v was replayed", ask)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			cmds.w.T.Errorf("it does not say %q, but: %v", part, err)
		}
	}
	if after := len(cmds.w.Kafka().Replayed()); after != before {
		cmds.w.T.Errorf("%d records were published all the same", after-before)
	}
}

func LSNOf(t *testing.T, text string) event.LSN {
	t.Helper()
	lsn, err := event.ParseLSN(text)
	if err != nil {
		t.Fatal(err)
	}
	return lsn
}

// IdsOf returns those of records, in their order.
func IdsOf(records []*kgo.Record) (list []string) {
	for _, r := range records {
		list = append(list, Header(r, "id"))
	}
	return list
}
