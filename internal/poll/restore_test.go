package poll

import (
	"errors"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

// verdict says what an error of Check means for a person.
func verdict(err error) string {
	gap, ok := errors.AsType[*GapError](err)
	switch {
	case err == nil:
		return "passes"
	case !ok:
		return "refuses"
	case gap.doubts:
		return "gap with doubts"
	}
	return "gap"
}

func TestWhichProgressBelongsToTheDatabase(t *testing.T) {
	type scene struct {
		*rig
		record Record
		values state.Values
	}
	for name, c := range map[string]struct {
		progress string
		change   func(*scene)
		want     string
		says     string
	}{
		"nothing has changed":       {"", func(*scene) {}, "passes", ""},
		"the witness is older":      {"", func(s *scene) { s.values = s.progressCopyOf("A", 9) }, "passes", ""},
		"the store cannot be read":  {"", func(s *scene) { s.values = nil }, "passes", ""},
		"the witness is newer":      {"", func(s *scene) { s.values = s.progressCopyOf("A", 11) }, "gap", "older than its copy"},
		"restored, with marks":      {"by: status", func(s *scene) { s.values = s.progressCopyOf("A", 11) }, "gap", "older than its copy"},
		"another record":            {"", func(s *scene) { s.values = s.progressCopyOf("B", 1) }, "gap", "knows another progress"},
		"another cluster":           {"", func(s *scene) { s.Tables[0].SystemID = "8" }, "gap", "moved to another cluster"},
		"another table":             {"", func(s *scene) { s.Tables[0].OID = 101 }, "gap", "replaced"},
		"rows from the future":      {"", func(s *scene) { s.Tables[0].future = true }, "gap", "restored"},
		"marks move with the table": {"by: status", func(s *scene) { s.Tables[0].SystemID = "8" }, "passes", ""},
		"the store is empty":        {"", func(s *scene) { s.values = state.Values{} }, "gap with doubts", "knows nothing of this database"},
		"letters were elsewhere":    {"", func(s *scene) { s.record.Letters = "topic old" }, "gap with doubts", "kept in topic old"},
		"and nothing was published": {"", func(s *scene) { s.record.Letters, s.record.Writes, s.values = "topic old", 0, s.progressCopyOf("A", 0) }, "passes", ""},
		"two gaps":                  {"", func(s *scene) { s.record.Letters, s.values = "topic old", s.progressCopyOf("A", 11) }, "gap with doubts", ". Also, "},
		"another name marks the rows": {
			"by: status", func(s *scene) { s.on("jsonb_each(progress)", walsender.Answer("staging")) }, "refuses", "the name staging",
		},
	} {
		s := &scene{rig: newRig(t, c.progress)}
		s.record, s.values = s.rig.record(), s.progressCopyOf("A", 10)
		c.change(s)
		if err := s.Check(t.Context(), s.conn, &s.record, s.values); verdict(err) != c.want || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: got %q (%v), want %q with %q", name, verdict(err), err, c.want, c.says)
		}
	}
}

func TestAGapChangesNothingUnlessItIsAccepted(t *testing.T) {
	r := newRig(t, "")
	lease := &Lease{Record: r.record(), db: r.Database}
	_, err := lease.Begin(t.Context(), r.conn, r.progressCopyOf("A", 11), false)
	if stored, _ := r.Values(t.Context()); verdict(err) != "gap" || len(stored) > 0 || r.count("progress = ") > 0 {
		t.Errorf("got %v, the values %q and %d writes of the progress, want a gap and no write", err, stored, r.count("progress = "))
	}

	r.on("update walferry_poll.pollers", failure(lostState))
	if _, err := lease.Begin(t.Context(), r.conn, r.progressCopyOf("A", 11), false); !errors.Is(err, ErrLost) {
		t.Errorf("with the witness of a successor: got %v, want %v", err, ErrLost)
	}
}

func TestAnAcceptedGapIsClosed(t *testing.T) {
	for _, letters := range []string{"memory", "topic old"} {
		r := newRig(t, "")
		lease := &Lease{Record: r.record(), db: r.Database}
		lease.Letters = letters
		accepted, err := lease.Begin(t.Context(), r.conn, r.progressCopyOf("A", 11), true)
		if accepted == nil || err != nil {
			t.Fatalf("got %v and %v, want an accepted gap", accepted, err)
		}
		stored, _ := r.Values(t.Context())
		if w := r.progressCopy(stored); w.Record != "A" || w.Writes != lease.Writes {
			t.Errorf("got the witness %+v, want %d writes of A", w, lease.Writes)
		}
		if gap := r.restoreGap(&lease.Record, r.progressCopyOf("A", 1_000_000)); gap != nil {
			t.Errorf("a process of the lost history opens the gap again: %v", gap)
		}
		if got, want := r.count(newDoubt) > 0, letters != r.Letters; got != want {
			t.Errorf("with the letters in %s: a doubt is stored: %t, want %t", letters, got, want)
		}
	}
}
