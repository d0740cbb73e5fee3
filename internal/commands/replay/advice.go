package replay

import (
	"fmt"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
)

// Correction changes a refused replay into one that works. A zero field leaves its part of the request as it is.
type Correction struct {
	From, To  event.LSN
	FromTable bool
	Databases []string
}

const keepMore = "If that WAL has expired, raise retain.max_bytes and retain.max_age for the future"

// outsideWindow returns an error saying that a requested LSN, time or checkpoint is outside the range that can be replayed.
func outsideWindow(window, advice, format string, args ...any) error {
	return hint.Errorf(advice, "%s is outside of what can be replayed: %s", fmt.Sprintf(format, args...), window)
}

// fromTables follows a command that reads the rows in place of the WAL.
const fromTables = " sends the events from the outbox tables, except deleted rows and logical messages"

// tableAdvice returns the command that reads the same range from the tables.
func (o *Options) tableAdvice() string {
	isTurnOfOne := o.whole != nil && o.whole.several && !o.checking // the others may be complete
	if o.Command == nil || o.Resume != "" || isTurnOfOne {
		return o.commandOf(o.Request) + fromTables
	}
	return "`" + o.Command(Correction{FromTable: true}) + "`" + fromTables
}

// commandOf returns the command for the same replay of another range of the tables, in backquotes.
func (o *Options) commandOf(q Request) string {
	other := *o
	other.Request = q
	return state.Command(other.arguments())
}

// arguments returns those of the same replay from the tables of one entry. Its times are absolute.
func (o *Options) arguments() []string {
	words := append([]string{"replay", "--from-table"}, o.Request.arguments()...)
	switch {
	case o.Target.InPlace:
		words = append(words, "--in-place")
	case o.Lines != nil:
		words = append(words, "--to", "stdout")
	case o.Target.Prefix != "":
		words = append(words, "--topic-prefix", o.Target.Prefix)
	}
	if o.Pause {
		words = append(words, "--pause")
	}

	words = append(words, o.Selection.arguments()...)
	if o.Rate > 0 {
		words = append(words, "--rate", fmt.Sprint(o.Rate))
	}
	if o.DryRun {
		words = append(words, "--dry-run")
	}
	return words
}

// arguments returns q as flags.
func (q Request) arguments() (words []string) {
	add := func(flag, name string, lsn event.LSN) {
		switch {
		case name != "":
			words = append(words, flag, name)
		case lsn != 0:
			words = append(words, flag, lsn.String())
		}
	}
	add("--from", q.FromName, q.FromLSN)
	if !q.FromTime.IsZero() {
		words = append(words, "--since", q.FromTime.UTC().Format(time.RFC3339Nano))
	}
	add("--until", q.ToName, q.ToLSN)
	if !q.ToTime.IsZero() {
		words = append(words, "--until", q.ToTime.UTC().Format(time.RFC3339Nano))
	}
	return words
}

// startsEarly returns the advice for a range of this server's timeline that begins before w. The
// tables come first, because the nearest range lacks events. But only that has deleted rows.
func (o *Options) startsEarly(w *Window, end event.LSN) string {
	advice := o.tableAdvice()
	if q := o.Request; q.FromLSN != 0 && q.FromLSN < w.earliest { // no checkpoint tells which rows are after it
		q.FromLSN = 0
		advice = o.commandOf(q) + fromTables
	}

	endsBefore := end != 0 && end <= w.From || o.Request.endsBefore(w)
	if overlaps := w.From <= w.To && !endsBefore; overlaps && o.Command != nil {
		advice += ". Or " + o.overlap(w, Correction{From: w.From}, end)
	}
	if hasMoved := w.earliest < w.From; hasMoved {
		advice += ". " + keepMore
	}
	return advice
}

// endsLate returns the advice for a range that ends after w.
func (o *Options) endsLate(w *Window, end event.LSN) string {
	if o.Command == nil {
		return "choose an end in that range"
	}
	return o.overlap(w, Correction{}, end)
}

// overlap names the command for the part of the request that is in w, and says how its events differ.
// c has the new start, if any. end is the LSN at which the request ends, or 0.
func (o *Options) overlap(w *Window, c Correction, end event.LSN) string {
	var differences []string
	if c.From != 0 {
		differences = append(differences, "Any events before "+w.From.String()+" are missing")
	}
	if since := o.Request.FromTime; c.From != 0 && !since.IsZero() {
		differences = append(differences, "Any that the kept WAL has from before "+since.Format(time.RFC3339)+" are extra")
	}
	if end > w.To {
		c.To = w.To
		differences = append(differences, "Events from "+w.To.String()+" on are missing, because the bridge has not published them yet")
	}
	return "`" + o.Command(c) + "` replays the nearest range. " + strings.Join(differences, ". ")
}
