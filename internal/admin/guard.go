package admin

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
)

const stalled = "Stalled: events wait"

// words returns a short description of a bridge. mood is "good", "busy" or "bad", and selects the color and icon on the status page.
// What the guard sees can only make it worse.
func words(s monitor.Status) (mood, text string) {
	switch mood, text = stateWords(s); {
	case s.Progress.Lost() && s.State != monitor.SlotLost:
		return "bad", "Halted: the slot is lost"
	case s.State.Halted():
	case s.Progress.Is(flow.Stalled):
		return "bad", stalled
	case mood == "bad":
	case s.Room.Critical():
		return "bad", "The slot is close to its limit"
	case s.Audit.Alarming():
		return "bad", "The outbox has unsent rows"
	case mood == "busy":
	case s.Progress.Is(flow.Decoding):
		return "busy", "Decoding a large transaction"
	case s.Progress.Is(flow.Unknown):
		return "busy", "Unknown whether events move"
	case s.Room.Tight():
		return "busy", "The slot keeps over half of its limit"
	}
	return mood, text
}

// findings returns what the guard sees, and the state's own reason does not say.
func findings(s monitor.Status) (lines []string) {
	if p := s.Progress; p != nil && p.Reason != "" && p.Reason != s.Reason && (p.SlotLost || !s.State.Halted()) {
		lines = append(lines, p.Reason)
	}
	if s.Pause != nil && s.Reason != s.Pause.String() {
		lines = append(lines, s.Pause.String())
	}
	if backlog := s.CatchUp.String(); backlog != "" {
		lines = append(lines, backlog)
	}
	if s.Room.Tight() {
		lines = append(lines, s.Room.String())
	}
	if s.HeldBackBy != nil {
		lines = append(lines, "the slot is held back by "+s.HeldBackBy.String())
	}
	if s.Pruned.Failed() {
		lines = append(lines, "old rows are not deleted: "+s.Pruned.Error)
	}
	for _, rows := range s.Pruned.Remaining().Reasons {
		lines = append(lines, "kept "+rows.String()+": "+rows.Hint)
	}
	return lines
}

// cures returns the commands for findings and dead letters.
func cures(s monitor.Status) (lines []string) {
	if s.HeldBackBy != nil {
		lines = append(lines, "For the transaction: "+s.HeldBackBy.Cure())
	}
	if s.Room.Tight() {
		lines = append(lines, "For the limit: "+s.Room.Cure())
	}
	if c := s.CatchUp; c != nil && c.Hint != "" {
		lines = append(lines, "For a faster catch-up: "+c.Hint)
	}
	if s.Audit.Alarming() {
		lines = append(lines, "For the unsent rows: "+audit.RepairHint)
	}
	if u := s.Undelivered; u != nil && u.DeadLetters > 0 {
		lines = append(lines, "For the dead letters: correct their cause, and run `walferry dlq retry`")
	}
	return lines
}

const mebibyte = 1 << 20

// walChart shows the WAL that the slots keep. If there is a limit, that is the top of the chart, unless they have exceeded it.
func walChart(s view, h *history) chart {
	present, limit := "unknown", cmp.Or(s.Room, &flow.Room{}).Limit
	if s.WALStatus != "" {
		present = short(float64(s.kept()) / mebibyte)
	}
	c := newChart("MiB of WAL kept", "MiB kept", present, float64(limit)/mebibyte, h, func(m period) float64 { return float64(m.WAL) / mebibyte })
	switch {
	case limit > 0:
		c.Note = fmt.Sprintf("%.0f %% of the limit of %s", 100*max(s.Room.Used, float64(s.Retained)/float64(limit)), humanize.IBytes(uint64(limit)))
		c.Limit = &line{chartHeight * (1 - float64(limit)/mebibyte/c.top)}
	case s.WALStatus == "lost":
		c.Note = "the slot is lost"
	case s.WALStatus != "":
		c.Note = "no limit: watch the disk"
	}
	return c
}

// line is a horizontal line in a chart, in SVG units.
type line struct{ Y float64 }

// hasSlot reports whether there is a slot to show.
func hasSlot(s monitor.Status, past []period) bool {
	return s.WALStatus != "" || slices.ContainsFunc(past, func(m period) bool { return m.WAL > 0 })
}
