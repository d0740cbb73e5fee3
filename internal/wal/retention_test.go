package wal

import (
	"testing"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
)

// What is kept by its size may be days old, and when it was published is known for as long as the index knows it.
func TestRetentionKnowsWhenWhatItKeepsWasPublished(t *testing.T) {
	var index timeIndex
	index.set(nil, time.Minute, 24*time.Hour)
	begin := time.Date(2026, 11, 30, 0, 0, 0, 0, time.UTC)
	for n := range 3 * 24 * 6 {
		index.add(&checkpoint.Checkpoint{Time: begin.Add(time.Duration(n) * 10 * time.Minute), Pos: event.LSN(100 + n)})
	}
	if at := index.last(func(e *checkpoint.Entry) bool { return e.Pos <= 100 }).Time; !at.Equal(begin) {
		t.Errorf("the oldest of three days is of %s, want %s", at, begin)
	}
}
