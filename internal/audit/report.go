package audit

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/state"
)

// Report is the result of the latest audit of a database, for people. It is stored, but nothing is deleted by it.
type Report struct {
	Time time.Time `json:"time,omitzero"` // when the audit began, by Postgres' clock; zero if there was none
	// VerifiedUpTo is the time before which all rows are verified, except for the unknown ones. It is zero if no row is
	// verified.
	VerifiedUpTo time.Time `json:"verified_up_to,omitzero"`
	VerifiedRows int64     `json:"verified_rows"`
	UnknownRows  int64     `json:"unknown_rows"`
	UndatedRows  int64     `json:"undated_rows"` // those of the unknown rows that have no time
	UnsentRows   int64     `json:"unsent_rows"`  // at least
	ChangedRows  int64     `json:"changed_rows"` // at least so many rows were changed after they were sent
	// UncomparedRows were sent, and wait for a pass to compare them for the first time.
	UncomparedRows int64 `json:"uncompared_rows"`
	// PassEnded is when the last comparison of all periods ended. It is zero if none is known.
	PassEnded time.Time `json:"pass_ended,omitzero"`

	Unsent     []Rows     `json:"unsent,omitempty"`    // the first maxListed
	Suspected  []Rows     `json:"suspected,omitempty"` // the first maxListed periods that may have unsent rows
	Unknown    []Rows     `json:"unknown,omitempty"`   // the first maxListed tables; without undated rows
	Changed    []Rows     `json:"changed,omitempty"`   // the first tables that have changed rows
	NotAudited int        `json:"tables_not_audited"`
	Obstacles  []Obstacle `json:"not_audited,omitempty"` // the first maxListed
}

// Rows are the unsent, changed or unknown rows of a table in a range of time.
type Rows struct {
	Table string    `json:"table"`
	From  time.Time `json:"from"`
	To    time.Time `json:"to"`
	Count int64     `json:"rows"`           // for unsent and changed rows, a lower bound
	Gone  bool      `json:"gone,omitempty"` // the unsent rows were deleted, or altered since
}

const maxListed = 20

// RepairHint says how unsent rows are published.
const RepairHint = "`walferry repair` publishes the rows that may be missing, and ends the alarm"

// Report returns the result so far. If the present was not compared, only its unsent rows are new.
func (a *Audit) Report() *Report {
	r := &Report{Time: a.now.UTC().Truncate(time.Second)}
	r.VerifiedUpTo = r.Time
	r.PassEnded = a.pass.Ended.UTC().Truncate(time.Second)
	if !a.current {
		r = StoredReport(a.values, a.options.Key)
		r.UnsentRows = 0
		r.Unsent = nil
		r.Suspected = nil
	}
	for _, t := range a.results {
		if t.Dropped {
			continue
		}
		r.addUnsent(t)
		if a.current {
			r.addRows(t, a.position(t))
		}
	}
	if r.VerifiedRows == 0 {
		r.VerifiedUpTo = time.Time{}
	}
	return r
}

func (r *Report) addUnsent(t *Result) {
	for _, p := range t.checks {
		if !p.state().Holds() {
			continue
		}
		r.stopAt(p.From)
		r.UnsentRows += p.unsent
		rows := p.listed(t.Table, p.unsent)
		rows.Gone = p.unsentGone()
		if p.unsent == 0 {
			r.Suspected = appendListed(r.Suspected, rows)
		} else {
			r.Unsent = appendListed(r.Unsent, rows)
		}
	}
}

func appendListed(list []Rows, rows Rows) []Rows {
	if len(list) == maxListed {
		return list
	}
	return append(list, rows)
}

func (r *Report) addRows(t *Result, at tablePass) {
	if !t.usable() {
		obstacle := t.Obstacle
		if obstacle == nil {
			obstacle = &Obstacle{Table: t.String(), Reason: t.Err.Error()}
		}
		r.NotAudited++
		if len(r.Obstacles) < maxListed {
			r.Obstacles = append(r.Obstacles, *obstacle)
		}
		return
	}
	var unknownRows, changedRows period
	for _, p := range t.checks {
		rows := max(p.found.rows, 0)
		if p.has(changed) {
			changedRows.Span = changedRows.With(p.Span)
			changedRows.rows++ // the sums show only that at least one row has changed
		}
		switch {
		case p.unsent > 0: // addUnsent reports it
		case p.From == undated:
			r.UnknownRows += rows
			r.UndatedRows += rows
		case p.agrees() && !p.has(unknown): // by this comparison, or by an earlier one
			uncompared := at.uncompared(p)
			r.VerifiedRows += rows - uncompared
			r.UncomparedRows += uncompared
			if uncompared > 0 {
				r.stopAt(p.From)
			}
		case p.stillFilling():
			r.stopAt(p.From)
		case rows > 0:
			unknownRows.Span = unknownRows.With(p.Span)
			unknownRows.rows += rows
		}
	}
	if unknownRows.rows > 0 {
		r.UnknownRows += unknownRows.rows
		r.Unknown = appendListed(r.Unknown, unknownRows.listed(t.Table, unknownRows.rows))
	}
	if changedRows.rows > 0 {
		r.ChangedRows += changedRows.rows
		r.Changed = appendListed(r.Changed, changedRows.listed(t.Table, changedRows.rows))
	}
}

func (r *Report) stopAt(at Minute) {
	if at.Time().Before(r.VerifiedUpTo) {
		r.VerifiedUpTo = at.Time()
	}
}

type storedReport struct {
	Version int `json:"version"`
	Report
}

func (r *Report) encode() []byte {
	value, _ := json.Marshal(storedReport{Version: version, Report: *r}) // its times are before the year 10000
	return value
}

// StoredReport returns the Report among the stored values, or an empty one. key is that of the checkpoint.
func StoredReport(values state.Values, key string) *Report {
	var stored storedReport
	if json.Unmarshal(state.AuditKey.In(values, key), &stored) != nil || stored.Version != version {
		return &Report{}
	}
	return &stored.Report
}

// Alarming reports whether there are unsent rows. r may be nil.
func (r *Report) Alarming() bool { return r != nil && r.UnsentRows > 0 }

// VerifiesAll reports whether the audit has verified each row that it has found. r may be nil.
func (r *Report) VerifiesAll() bool {
	if r == nil || r.Time.IsZero() {
		return false
	}
	noneUnsent := !r.Alarming() && len(r.Suspected) == 0
	allCompared := r.UnknownRows == 0 && r.UncomparedRows == 0 && r.NotAudited == 0
	return noneUnsent && allCompared
}

const toTheMinute = "2006-01-02 15:04"

// String returns the state in one line.
func (r *Report) String() string {
	switch {
	case r.Alarming():
		return "at least " + rowsText(r.UnsentRows, "unsent ")
	case r.Time.IsZero():
		return "not audited yet"
	case r.VerifiedRows == 0 && r.UncomparedRows > 0:
		return rowsText(r.UncomparedRows, "") + " not compared yet"
	case r.VerifiedRows == 0 && r.UnknownRows > 0:
		return "unknown for " + rowsText(r.UnknownRows, "")
	case r.VerifiedRows == 0 && r.NotAudited > 0:
		return plural.Sprintf("%d table{|s} not audited, and no other rows to verify at %s UTC", r.NotAudited, r.Time.Format(toTheMinute))
	case r.VerifiedRows == 0:
		return "no rows to verify at " + r.Time.Format(toTheMinute) + " UTC"
	}
	text := fmt.Sprintf("verified up to %s UTC (%s)", r.VerifiedUpTo.Format(toTheMinute), rowsText(r.VerifiedRows, ""))
	if r.UnknownRows > 0 {
		text += ", except for " + rowsText(r.UnknownRows, "unknown ")
	}
	if r.UncomparedRows > 0 {
		text += "; " + rowsText(r.UncomparedRows, "") + " not compared yet"
	}
	return text
}

// LastPass says when all periods were last compared. It returns "" if that is not known.
func (r *Report) LastPass() string {
	if r.PassEnded.IsZero() {
		return ""
	}
	return "the last pass over all rows ended at " + r.PassEnded.Format(toTheMinute) + " UTC"
}

// Details returns the lines that follow the state.
func (r *Report) Details() (lines []string) {
	for _, p := range r.Unsent {
		lines = append(lines, p.Alarm())
	}
	for _, p := range r.Suspected {
		lines = append(lines, fmt.Sprintf("table %s has rows %s that are unsent, or whose time was updated; a later audit tells which", p.Table, p.times()))
	}
	for _, p := range r.Changed {
		lines = append(lines, "warning: "+p.Change())
	}
	for _, p := range r.Unknown {
		lines = append(lines, fmt.Sprintf("table %s has %s %s", p.Table, rowsText(p.Count, "unknown "), p.times()))
	}
	for _, o := range r.Obstacles {
		line := o.String()
		if o.Hint != "" {
			line += " (hint: " + o.Hint + ")"
		}
		lines = append(lines, line)
	}
	if more := r.NotAudited - len(r.Obstacles); more > 0 {
		lines = append(lines, fmt.Sprintf("further tables that are not audited: %d", more))
	}
	if r.UndatedRows > 0 {
		lines = append(lines, "the time of "+rowsText(r.UndatedRows, "")+" is NULL, or the id is no UUIDv7 (hint: "+SetTimeColumn+")")
	}
	return lines
}

// String names the rows by their number, table and times.
func (p Rows) String() string { return rowsText(p.Count, "") + " of " + p.Table + " " + p.times() }

// Alarm describes an element of Report.Unsent.
func (p Rows) Alarm() string {
	if p.Gone {
		return plural.Sprintf("at least %d unsent row{|s} of table %s %s {was|were} deleted, or altered since", p.Count, p.Table, p.times())
	}
	return fmt.Sprintf("table %s has at least %s %s", p.Table, rowsText(p.Count, "unsent "), p.times())
}

// Change describes an element of Report.Changed.
func (p Rows) Change() string {
	return fmt.Sprintf("table %s has rows %s that were changed after they were sent", p.Table, p.times())
}

func (p Rows) times() string {
	return "from " + p.From.Format(toTheMinute) + " to " + p.To.Format(toTheMinute) + " UTC"
}

func rowsText(n int64, kind string) string {
	if n == 1 {
		return "1 " + kind + "row"
	}
	return humanize.Comma(n) + " " + kind + "rows"
}
