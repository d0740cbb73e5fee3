package replay

import (
	"fmt"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
)

// Correction changes a refused replay into one that works. A zero field leaves its part of the request as it is.
type Correction struct {
	From, To  event.LSN
	FromTable bool
}

const (
	chooseAnother = "choose a range in it, or " + fromTable
	keepMore      = "If that WAL has expired, raise retain.max_bytes and retain.max_age for the future"
)

// outsideWindow returns an error saying that a requested LSN, time or checkpoint is outside w, the WAL range that can be replayed.
func outsideWindow(w *Window, advice, format string, args ...any) error {
	return hint.Errorf(advice, "%s is outside of what can be replayed: %s", fmt.Sprintf(format, args...), w)
}

// nearest returns the advice for a request on this server's timeline that does not fit into w.
func (o *Options) nearest(w *Window, startsEarly bool) string {
	q := &o.Request
	overlaps := w.From <= w.To && !q.endsBefore(w)
	var advice string
	switch {
	case !overlaps && q.ToLSN != 0: // rows have no LSN to end at
		advice = "choose a range in it, or replace --to-lsn by --until, and " + fromTable
	case o.Command == nil:
		advice = chooseAnother
	case !overlaps:
		advice = "`" + o.Command(Correction{FromTable: true}) + "` reads that range from the outbox tables. " +
			"Deleted rows and logical messages are missing"
	default:
		advice = o.overlap(w, startsEarly)
		if startsEarly && q.ToLSN == 0 {
			advice += ". Or " + fromTable
		}
	}
	if startsEarly && w.hasMoved {
		advice += ". " + keepMore
	}
	return advice
}

// overlap names the command for the part of the request that is in w, and says how its events differ.
func (o *Options) overlap(w *Window, startsEarly bool) string {
	q := &o.Request
	var c Correction
	var differences []string
	if startsEarly {
		c.From = w.From
		differences = append(differences, "Any events before "+w.From.String()+" are missing")
	}
	if startsEarly && !q.FromTime.IsZero() {
		differences = append(differences, "Any that the kept WAL has from before "+q.FromTime.Format(time.RFC3339)+" are extra")
	}
	if q.ToLSN > w.To {
		c.To = w.To
		differences = append(differences, "Events from "+w.To.String()+" on are missing, because the bridge has not published them yet")
	}
	return "`" + o.Command(c) + "` replays the nearest range. " + strings.Join(differences, ". ")
}
