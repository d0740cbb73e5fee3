package state

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/event"
)

// LostWAL is a range of WAL that a promotion has discarded after its events were published.
type LostWAL struct {
	SystemID string    `json:"system_id"`
	Timeline uint32    `json:"timeline"` // on which the range was written
	From     event.LSN `json:"from"`     // where the new primary has left that timeline
	To       event.LSN `json:"to"`       // how far events are known to be published
	Found    time.Time `json:"found"`
}

const (
	// lostWALReported is how long a range is reported after it was found.
	lostWALReported = 24 * time.Hour
	maxLostWAL      = 10
)

// LostWALHint is the advice for a LostWAL.
const LostWALHint = "tell their consumers; docs/runbooks.md#walferrypromotionlostevents lists their ids"

func (l LostWAL) String() string {
	first := event.Position{SystemID: l.SystemID, Timeline: l.Timeline, CommitLSN: l.From}
	return fmt.Sprintf("a promotion has discarded the WAL from %s to %s (found at %s): consumers may have events from position %s on that the database has lost",
		l.From, l.To, l.Found.Format(time.RFC3339), first)
}

// LostRanges is the value of LostWALKey, oldest first.
type LostRanges []LostWAL

// LostRangesIn returns the stored value, or nil if there is none that can be read.
func LostRangesIn(values Values, base string) (all LostRanges) {
	if json.Unmarshal(LostWALKey.In(values, base), &all) != nil {
		return nil
	}
	return all
}

// Recent returns the ranges that are still reported.
func (all LostRanges) Recent() LostRanges {
	return slices.DeleteFunc(slices.Clone(all), func(l LostWAL) bool { return time.Since(l.Found) >= lostWALReported })
}

// With returns the ranges after l was found. A range that is found again may grow, but keeps its time.
func (all LostRanges) With(l LostWAL) LostRanges {
	all = slices.Clone(all)
	for i, known := range all {
		samePromotion := known.SystemID == l.SystemID && known.Timeline == l.Timeline && known.From == l.From
		if samePromotion {
			all[i].To = max(known.To, l.To)
			return all
		}
	}
	all = append(all, l)
	return all[max(0, len(all)-maxLostWAL):]
}
