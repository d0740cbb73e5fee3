package replication

import (
	"fmt"
	"math"
	"strings"

	"github.com/walferry/walferry/internal/event"
)

// Timelines is a cluster's timeline history, from the oldest timeline to the current one. It maps each LSN to its timeline.
type Timelines []timeline

type timeline struct {
	id  uint32
	end event.LSN // the first LSN that lies on a later timeline
}

// UnknownTimelines returns the Timelines of a server that does not tell its history. All of its WAL counts as of the current timeline.
func UnknownTimelines(current uint32) Timelines { return Timelines{{}, {current, math.MaxUint64}} }

// Known reports whether the server has told its history. If not, it is not known where the current timeline began, nor what came before.
func (t Timelines) Known() bool { return len(t) == 0 || t[0].id != 0 }

// Of returns the timeline that lsn lies on.
func (t Timelines) Of(lsn event.LSN) (id uint32) {
	for _, l := range t {
		id = l.id
		if lsn < l.end {
			break
		}
	}
	return id
}

// Current returns the ID of the server's current timeline.
func (t Timelines) Current() uint32 { return t.Of(math.MaxUint64) }

// Bounds returns the LSNs at which a timeline began and ended. began is 0 for the first timeline, or if unknown. end is the maximum LSN for the
// current timeline. ok is false if the server was never on the timeline. Note that two promotions in one cluster may produce the same timeline ID.
func (t Timelines) Bounds(id uint32) (began, end event.LSN, ok bool) {
	for _, l := range t {
		if l.id == id {
			return began, l.end, true
		}
		began = l.end
	}
	return 0, 0, false
}

// ParseTimelines parses a timeline history file. Each line has a past timeline, the LSN at which it ended, and a reason
// (src/backend/access/transam/timeline.c, readTimeLineHistory).
func ParseTimelines(current uint32, history string) (t Timelines, err error) {
	for line := range strings.Lines(history) {
		line, _, _ = strings.Cut(line, "#")
		if strings.TrimSpace(line) == "" {
			continue
		}
		var l timeline
		var end string
		if _, err = fmt.Sscanf(line, "%d %s", &l.id, &end); err == nil {
			l.end, err = event.ParseLSN(end)
		}
		if err != nil {
			return nil, fmt.Errorf("history of timeline %d: %q: %w", current, line, err)
		}
		t = append(t, l)
	}
	return append(t, timeline{current, math.MaxUint64}), nil
}
