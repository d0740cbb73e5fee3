package admin

import (
	"bytes"
	"cmp"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
)

//go:embed page.html page.css page.js
var files embed.FS

var page = template.Must(template.New("page.html").Funcs(template.FuncMap{
	"code":  code,
	"bytes": func(n int64) string { return humanize.IBytes(uint64(max(0, n))) },
	"comma": humanize.Comma,
	"short": short,
	"utc":   func(t time.Time) string { return t.UTC().Format("Jan 2, 15:04:05 UTC") },
}).ParseFS(files, "page.html"))

// card holds the data that the status page shows for one database.
type card struct {
	view
	Mood, Words  string // severity ("good", "busy" or "bad") and a short description of the state
	Why          string
	Findings     []string
	ToDo         []string
	Unfinished   []string // a sentence for each replay
	Topics       []topic
	LastEventAgo string
	Charts       []chart
	Changes      []change
}

// urgency is higher for the cards that come first. It ignores lag, which would move cards while somebody reads them.
func (c card) urgency() int {
	switch {
	case c.Mood == "bad":
		return 2
	case c.Pause != nil, len(c.ToDo) > 0, c.Pruned.Failed(), c.Pruned.Remaining().Rows > 0:
		return 1
	}
	return 0
}

// chart is a bar chart of one metric over the time that there are samples for, at most an hour.
type chart struct {
	Title, Unit string
	Now         string
	Peak        float64
	Bars        []bar
	Width       int    // in SVG units
	Span        string // the time that it covers
	Note        string // if not "", it is shown instead of Peak
	Limit       *line

	top float64 // the value of a bar of full height
}

// bar is one period in a chart. Its position and height are in SVG units.
type bar struct {
	X, Y, Height float64
	Bad          bool // the bridge was unhealthy at some point in this period
	Label        string
}

const (
	barWidth    = 10
	chartHeight = 100
)

// servePage returns the handler for the status page. The page is read-only, loads no external resources, and cannot be embedded in a frame.
func servePage(views func() []view, past *histories, metrics prometheus.Gatherer, version string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		var cards []card
		var self *instance.Instance
		var bad []string                // names of the databases whose bridge is unhealthy
		families, _ := metrics.Gather() // after an error, it returns what it has
		topics := topicsOf(families)
		all := views()
		for _, s := range all {
			c := newCard(s, past.of(s.Database), time.Now())
			var target hint.Target
			if len(all) > 1 {
				target.Database = s.Database
			}
			for i, text := range c.ToDo {
				c.ToDo[i] = target.Text(text)
			}
			for _, r := range s.Replays {
				c.Unfinished = append(c.Unfinished, target.Text("Replay "+r.Progress()+r.Advice()))
			}
			self = s.Instances.Find(func(i instance.Instance) bool { return i.Self })
			c.Topics = topics[s.Database]
			cards = append(cards, c)
			if c.Mood == "bad" {
				bad = append(bad, s.Database)
			}
		}
		slices.SortStableFunc(cards, func(a, b card) int { return cmp.Compare(b.urgency(), a.urgency()) })
		var out bytes.Buffer
		if err := page.Execute(&out, map[string]any{"Version": version, "Cards": cards, "Bad": bad, "Self": self}); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Security-Policy", "default-src 'self'; img-src data:; frame-ancestors 'none'")
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		_, _ = w.Write(out.Bytes()) // an error means that the client has disconnected
	}
}

func newCard(v view, h *history, now time.Time) card {
	s := v.Status
	h.mu.Lock()
	defer h.mu.Unlock()
	c := card{view: v, Why: why(s), Findings: findings(s), ToDo: toDo(s), LastEventAgo: ago(s.LastEvent, now), Changes: slices.Clone(h.changes)}
	if len(c.Changes) > 0 {
		c.Changes[0].Reason = "" // c.Why already shows the reason for the current state
	}
	c.Mood, c.Words = words(s)
	behind := "unknown"
	if s.Role == "leader" || s.Behind > 0 {
		behind = short(s.Behind)
	}
	if s.Role == "leader" {
		switch {
		case c.Mood != "good":
		case s.CatchUp.Runs():
			c.Mood, c.Words = "busy", "Flowing: catching up"
		case s.Behind >= laggingFrom:
			c.Mood, c.Words = "busy", "Flowing: "+behind+" s behind"
		case s.Inflight == 0:
			c.Words = "Flowing: caught up"
		}
	}
	if c.Mood == "good" && slices.ContainsFunc(v.Instances.Findings(), func(f finding.Finding) bool { return f.Status == finding.Warning }) {
		c.Mood, c.Words = "busy", "Flowing, but an instance needs a reload"
	}
	rate := h.rate()
	if v.Remote != nil {
		rate = v.Remote.Rate
	}
	c.Charts = []chart{
		newChart("Events a second", "events/s", short(rate), 0, h, period.rate),
		newChart("Seconds behind", "s behind", behind, 0, h, func(p period) float64 { return p.Behind }),
	}
	c.Charts[0].Peak, c.Charts[1].Peak = max(c.Charts[0].Peak, rate), max(c.Charts[1].Peak, s.Behind) // the present is newer than the last sample
	if hasSlot(s, h.periods) {
		c.Charts = append(c.Charts, walChart(v, h))
	}
	return c
}

// laggingFrom is the lag, in seconds, at which the status page starts to show a bridge as lagging.
const laggingFrom = 10

// stateWords is words without what the guard sees.
func stateWords(s monitor.Status) (mood, text string) {
	switch s.State {
	case monitor.Starting:
		return "busy", "Starting"
	case monitor.Waiting:
		return "bad", "Trying again after an error"
	case monitor.OnStandby:
		if !s.Ready {
			return "bad", "On standby, and not ready"
		}
		return "good", "On standby: another process publishes"
	case monitor.Draining:
		return "busy", "Stopping: waiting for the last acknowledgements"
	case monitor.Paused:
		return "busy", "Paused: events wait"
	case monitor.Stopped:
		return "busy", "Stopped"
	case monitor.SlotLost:
		return "bad", "Halted: the slot is lost"
	case monitor.InGap:
		return "bad", "Halted: events may be missing"
	case monitor.Failed:
		return "bad", "Halted until somebody acts"
	}
	switch {
	case !s.Ready:
		return "bad", stalled
	case s.Reason != "":
		return "busy", "Waiting for the broker"
	}
	return "good", "Flowing"
}

// why returns s.Reason without the leading state name, because the page shows the state separately.
func why(s monitor.Status) string {
	return strings.TrimLeft(strings.TrimPrefix(s.Reason, string(s.State)), ": ")
}

// toDo returns the advice that the status page gives the operator for status s.
func toDo(s monitor.Status) (todo []string) {
	if p := s.Progress; p != nil && p.Cure != "" {
		todo = append(todo, "What to do: "+p.Cure)
	}
	if hint := monitor.HintBeside(&s, s.Progress); hint != "" {
		todo = append(todo, "What to do: "+hint)
	}
	if s.Lost != "" {
		todo = append(todo, s.Lost)
	}
	todo = append(todo, cures(s)...)
	switch mood, _ := stateWords(s); {
	case s.Progress.Lost():
	case s.Polls && (s.State.Halted() || s.State == monitor.Paused): // its rows just wait
	case s.State.Halted() && s.State != monitor.SlotLost, s.State == monitor.Paused:
		todo = append(todo, "Until then Postgres keeps the WAL for this slot: watch the free space of its disk.")
	case !s.State.Halted() && mood == "bad":
		todo = append(todo, "walferry keeps trying, and loses no event.")
	}
	return todo
}

func newChart(title, unit, present string, limit float64, h *history, value func(period) float64) chart {
	c, step := chart{Title: title, Unit: unit, Now: present}, steps[h.step]
	bars := 1
	for _, m := range h.periods {
		c.Peak, bars = max(c.Peak, value(m)), 1+int(m.Start.Sub(h.periods[0].Start)/step)
	}
	span := time.Duration(bars) * step
	c.top, c.Width, c.Span = max(1, c.Peak, limit), bars*barWidth, fmt.Sprintf("%.0f s", span.Seconds())
	if span >= 2*time.Minute {
		c.Span = fmt.Sprintf("%.0f min", span.Minutes())
	}
	for _, m := range h.periods {
		if v := value(m); v > 0 || m.Bad {
			height := v / c.top * chartHeight
			b := bar{
				X: float64(m.Start.Sub(h.periods[0].Start) / step * barWidth), Y: chartHeight - height, Height: height, Bad: m.Bad,
				Label: m.Start.UTC().Format(time.TimeOnly) + " UTC: " + short(v) + " " + unit,
			}
			if m.Bad {
				b.Label += ", with trouble"
			}
			c.Bars = append(c.Bars, b)
		}
	}
	return c
}

// hintPart matches a command in backquotes as its group, or else a name in double quotes or one character. Within the quotes of SQL or of a
// shell, a backquote belongs to a name.
var hintPart = regexp.MustCompile("(?s)`((?:[^`" + `'"\\]|\\.|'[^']*'|"[^"]*")+)` + "`" + `|"[^"]*"|.`)

// code escapes a hint as HTML and wraps its commands in <code>, so that they can be copied with a double click. It is not for reasons, which
// quote topics and the answers of servers.
func code(text string) template.HTML {
	var out strings.Builder
	for _, part := range hintPart.FindAllStringSubmatch(text, -1) {
		if command := part[1]; command != "" {
			out.WriteString("<code>" + template.HTMLEscapeString(command) + "</code>")
		} else {
			out.WriteString(template.HTMLEscapeString(part[0]))
		}
	}
	return template.HTML(out.String()) //nolint:gosec // every part is escaped
}

// short formats v with one decimal if it is between 0 and 10, and otherwise as an integer with thousands separators.
func short(v float64) string {
	if v > 0 && v < 10 {
		return strconv.FormatFloat(v, 'f', 1, 64)
	}
	return humanize.Comma(int64(v + 0.5))
}

func ago(t, now time.Time) string {
	if t.IsZero() {
		return "none yet"
	}
	if d := max(0, now.Sub(t)); d < time.Minute {
		return fmt.Sprintf("%d s ago", int(d.Seconds()))
	}
	return humanize.RelTime(t, now, "ago", "")
}
