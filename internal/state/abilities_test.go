package state

import (
	"errors"
	"testing"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/replication"
)

type withCopy struct {
	Store
	last checkpoint.Checkpoint
}

func (withCopy) Place() string { return "a table" }

func (s withCopy) Copy() (*checkpoint.Checkpoint, string, error) { return &s.last, "a file", nil }

func TestResumeComparesTheCopy(t *testing.T) {
	type cp = checkpoint.Checkpoint
	first, _ := replication.ParseTimelines(1, "")
	promoted, err := replication.ParseTimelines(2, "1\t0/300\tno recovery target specified\n")
	if err != nil {
		t.Fatal(err)
	}
	stored := cp{SystemID: "7", Timeline: 1, Pos: 0x200}
	for _, test := range []struct {
		name      string
		last      cp
		timelines replication.Timelines
		gap       bool
		lost      checkpoint.Range
	}{
		{name: "the same", last: stored, timelines: first},
		{name: "older", last: cp{SystemID: "7", Timeline: 1, Pos: 0x100}, timelines: first},
		{name: "restored", last: cp{SystemID: "7", Timeline: 1, Pos: 0x400}, timelines: first, gap: true},
		{name: "restored within a transaction", last: cp{SystemID: "7", Timeline: 1, Pos: 0x200, OpenCommit: 0x400, OpenIndex: 5}, timelines: first, gap: true},
		{name: "another cluster", last: cp{SystemID: "8", Timeline: 1, Pos: 0x100}, timelines: first, gap: true},
		{name: "the old primary", last: cp{SystemID: "7", Timeline: 2, Pos: 0x400}, timelines: first, gap: true},
		{name: "promoted", last: cp{SystemID: "7", Timeline: 1, Pos: 0x280}, timelines: promoted},
		{name: "promoted too early", last: cp{SystemID: "7", Timeline: 1, Pos: 0x400}, timelines: promoted, lost: checkpoint.Range{From: 0x300, To: 0x400}},
	} {
		r, err := Resume(withCopy{last: test.last}, &stored, checkpoint.ServerState{SystemID: "7", Timelines: test.timelines, Start: 0x100, WALEnd: 0x900})
		if _, gap := errors.AsType[*replication.GapError](err); gap != test.gap || gap != (err != nil) || r.LostWAL != test.lost || r.From.Flushed != stored.Pos {
			t.Errorf("%s: %+v, %v", test.name, r, err)
		}
	}
}
