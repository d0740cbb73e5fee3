package replay

import (
	"context"
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/publish"
)

// Report summarizes what a replay published.
type Report struct {
	ID           string
	Range        Range
	Transactions int64 // the number of transactions that contained events to replay
	Events       int64
	Topics       map[string]int64 // the number of replayed events per topic
	Unpublished  int64            // the number of events skipped because they can never be published, such as dead-lettered ones
	First, Last  Place
	Complete     bool // the replay reached the end of its range
	// Warnings say what may be missing or extra, or has gone wrong. Bounds say how the rows of a range were chosen. Options.Say has got both.
	Warnings, Bounds []string

	planned     *State   // with which a checked entry begins
	tablesOfIDs []string // see selector.tables
	unmatched   error    // says that one of several entries has no selected event
}

// Place identifies a replayed event by its WAL position and commit time.
type Place struct {
	Position  event.Position // zero if the event was read from a table instead of the WAL
	Committed time.Time      // the commit time according to Postgres' clock; zero if unknown
}

// warn prints a warning at once, and adds it to the report. Any goroutine may call it.
func (r *run) warn(text string) {
	r.warning.Lock()
	defer r.warning.Unlock()
	r.report.Warnings = append(r.report.Warnings, text)
	r.Say("warning: " + text)
}

// warnOfMissing warns of rows that the WAL lacks.
func (r *run) warnOfMissing(text string) { r.warn(text + " (hint: " + r.tableAdvice() + ")") }

// tell prints a line of Report.Bounds at once.
func (r *run) tell(line string) {
	r.report.Bounds = append(r.report.Bounds, line)
	r.Say(line)
}

func printed(at time.Time) string { return at.UTC().Format(time.RFC3339) }

// announce tells the user which range of LSNs and commit times will be replayed.
func (r *run) announce() {
	r.report.Range = r.span
	text := fmt.Sprintf("replay %s: transactions with %s <= commit LSN < %s", r.report.ID, r.span.From, r.span.To)
	if !r.span.Since.IsZero() {
		text += ", committed at or after " + r.span.Since.Format(time.RFC3339)
	}
	if !r.span.Until.IsZero() {
		text += ", committed at or before " + r.span.Until.Format(time.RFC3339)
	}
	if r.Resume != "" {
		text += fmt.Sprintf("; it resumes at %s", r.from.Flushed)
	}
	if r.Resume != "" && r.Rate > 0 {
		text += fmt.Sprint(", with --rate ", r.Rate)
	}
	r.Say(text)
}

// announceOrder says what a replay in place does to the order of a key's events.
func (r *run) announceOrder(ctx context.Context) {
	const risk = "consumers get these events now: " + publish.Late + ", so a key can end with an old value"
	couldPause := !r.Request.HasEnd() && (r.Selection == nil || len(r.Selection.IDs) == 0)
	switch {
	case !r.Target.InPlace, r.pauses():
	case r.Pause:
		r.tell("it would pause walferry until the replay is complete")
	case couldPause && r.DB.PeekPause(ctx) == nil:
		r.tell(risk + ". --pause prevents that")
	case couldPause:
		r.tell(risk + ", unless the pause lasts until the replay is complete")
	default:
		r.tell(risk)
	}
}

// progress passes the number of published events and the fraction of the WAL range read so far to the Progress callback.
func (r *run) progress() {
	if r.Progress != nil {
		from, to := r.span.From, r.span.To
		r.Progress(r.report.Events, float64(min(max(r.at, from), to)-from)/float64(to-from))
	}
}
