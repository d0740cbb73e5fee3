package main

import (
	"cmp"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/lib/plural"
)

// replayOutput prints what the entries of a replay say, their progress, and their results.
type replayOutput struct {
	cmd      *command
	json     *jsonOutput[replayResult]
	progress *progress
	// several is true if the command has chosen more than one entry.
	several bool
	details map[string]*notes // by entry
}

// messages returns where the text about an entry goes. Events and JSON keep standard output to themselves.
func (out *replayOutput) messages(o *replay.Options) io.Writer {
	w := out.cmd.OutOrStdout()
	if out.json.on || o.Lines != nil {
		w = out.cmd.ErrOrStderr()
	}
	return out.cmd.advisor.text(fitted(w), o.DB.Database.Name)
}

// connect makes an entry print here.
func (out *replayOutput) connect(o *replay.Options) {
	name := o.DB.Database.Name
	details := &notes{say: sayTo(out.progress.line.above(out.messages(o)), name)}
	out.details[name] = details
	o.Say = details.say
	o.Note = details.add

	printsToTerminal := o.Lines != nil && isTerminal(os.Stdout) // a progress line would be among the events
	if !printsToTerminal {
		o.Progress = func(events int64, part float64) { out.progress.showPart("events replayed", events, part) }
	}
}

// begin implements replay.Cluster.Begin.
func (out *replayOutput) begin(o *replay.Options) { out.progress.turnTo(o.DB.Database.Name) }

// end implements replay.Cluster.End.
func (out *replayOutput) end(o *replay.Options, report *replay.Report, err error) error {
	name := o.DB.Database.Name
	out.progress.turnTo(name)
	if err == nil || report.Events > 0 {
		summarize(out.messages(o), o, report)
	}

	result := replayResult{
		Database: name, ID: report.ID, DryRun: o.DryRun, Complete: report.Complete,
		Events: report.Events, Skipped: report.Unpublished, Topics: report.Topics,
		Notes:    slices.Concat(report.Bounds, out.details[name].flush()),
		Warnings: slices.Concat(fileWarnings(o), report.Warnings),
	}
	for _, text := range report.Warnings { // for programs that know only the notes
		result.Notes = append(result.Notes, "warning: "+text)
	}

	switch {
	case report.ID == "": // it has not begun
		return err
	case out.several:
		return cmp.Or(err, out.json.line(result))
	}
	return cmp.Or(err, out.json.print(result))
}

func fileWarnings(o *replay.Options) (texts []string) {
	if o.File == nil {
		return nil
	}
	for _, line := range o.File.Warnings() {
		texts = append(texts, strings.TrimPrefix(line, "warning: "))
	}
	return texts
}

type replayResult struct {
	Database string           `json:"database"`
	ID       string           `json:"replay_id"`
	DryRun   bool             `json:"dry_run"`
	Complete bool             `json:"complete"`
	Events   int64            `json:"events"`
	Skipped  int64            `json:"skipped"`
	Topics   map[string]int64 `json:"topics"`
	Notes    []string         `json:"notes,omitempty"`
	Warnings []string         `json:"warnings,omitempty"` // what may be missing or extra, and other warnings
}

func summarize(w io.Writer, o *replay.Options, r *replay.Report) {
	verb, doubt := "replayed", ""
	switch {
	case o.DryRun:
		verb = "would replay"
	case !r.Complete:
		verb, doubt = "sent", ", but the replay is incomplete, so some or all may not have arrived"
	}
	what := english.Plural(int(r.Events), "row", "")
	if !o.Rows {
		what = english.Plural(int(r.Events), "event", "") + " of " + english.Plural(int(r.Transactions), "transaction", "")
	}
	printf(w, "%s: %s %s%s\n", o.DB.Database.Name, verb, what, doubt)
	where := "to"
	if o.Lines != nil {
		where = "to standard output, not to"
	}
	for _, topic := range slices.Sorted(maps.Keys(r.Topics)) {
		printf(w, "  %d %s %s\n", r.Topics[topic], where, topic)
	}
	if r.Events > 0 && !o.Rows {
		printf(w, "  first %s, committed %s\n  last  %s, committed %s\n", r.First.Position, r.First.Committed.UTC().Format(time.RFC3339Nano),
			r.Last.Position, r.Last.Committed.UTC().Format(time.RFC3339Nano))
	}
	if r.Unpublished > 0 {
		printf(w, "  skipped %s that cannot be published: dead letters, or larger than the current max_record\n", plural.Sprintf("%d event{|s}", r.Unpublished))
	}
}
