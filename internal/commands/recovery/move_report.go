package recovery

import (
	"fmt"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/table"
)

// maxNamedPeriods is how many lines of one kind a move prints. A pattern may have thousands of tables.
const maxNamedPeriods = 10

// moveReport has the lines that say why rows may be missing after a move.
type moveReport struct {
	// counted is the number of rows that the totals have.
	counted int64

	// The totals lack the rows of uncounted. Those of the other lines may have been sent long ago.
	uncounted, returned, differing, unproven []string
}

// announce says how many rows are about to be published, and why. readBack is searchResult.readBack.
func (m *move) announce(c *candidates, missing int64, readBack bool) {
	mayRepeat := m.report(c.snapshot, c.tables)

	why := "no topic has them"
	if missing == 1 {
		why = "no topic has it"
	}
	if !readBack {
		why = m.DB.Broker.Traits().Name + " cannot be read back"
	}

	switch {
	case missing == 0:
		m.Say("no row needs to be published")
	case mayRepeat:
		m.tell(repeatsWarning, missing, why)
	default:
		m.tell("%d row{|s} will be published, because %s", missing, why)
	}
}

// report says which rows may be missing, and why. mayRepeat is false if the totals have none of these rows.
func (m *move) report(snapshot *table.Snapshot, tables []table.Located) (mayRepeat bool) {
	var (
		r         moveReport
		unordered []string
	)
	for i, t := range tables {
		name := t.Query.Table.Schema + "." + t.Query.Table.Name
		if compared := m.tables[i]; compared != nil {
			r.add(name, compared, t.Rows)
		}
		if t.Rows > 0 && snapshot.Order(t.Query) != table.ByColumn {
			unordered = append(unordered, "warning: table "+name+" has no order column, "+
				"so after a dump or a copy its rows may not be published in the order in which they were written")
		}
	}

	if m.totals == nil {
		m.Say("without the audit, nothing tells which rows the former server has delivered")
	}
	if r.counted > 0 {
		m.tell("%d {row agrees with the audit's checksums, and is|rows agree with the audit's checksums, and are} not published again", r.counted)
	}
	for _, lines := range [][]string{r.uncounted, r.returned, r.differing, r.unproven, unordered} {
		m.saySome(lines)
	}
	return m.totals == nil || len(r.returned)+len(r.differing)+len(r.unproven) > 0
}

// add adds a table, of which so many rows are candidates.
func (r *moveReport) add(name string, t *audit.MovedTable, candidates int64) {
	if t.Unproven != "" {
		if candidates > 0 {
			r.unproven = append(r.unproven, fmt.Sprintf("any row of %s may be missing, because %s", name, t.Unproven))
		}
		return
	}

	r.counted += t.CountedRows()

	// The ages of these rows say nothing, so one line has all of a table.
	total := func(a audit.Agreement, format string) []string {
		var n int64
		for _, rows := range t.Rows(a) {
			n += rows.Count
		}
		if n == 0 {
			return nil
		}
		return []string{plural.Sprintf(format, n, name)}
	}
	r.uncounted = append(r.uncounted, total(audit.Uncounted, "%d row{|s} of %s {is|are} in no checksum")...)
	r.differing = append(r.differing, total(audit.Undated, "%d row{|s} of %s {has|have} no time, so the audit cannot verify {it|them}")...)

	each := func(a audit.Agreement, why string) (lines []string) {
		for _, rows := range t.Rows(a) {
			lines = append(lines, rows.String()+" may be missing: "+why)
		}
		return lines
	}
	r.uncounted = append(r.uncounted, each(audit.OneUnsent, "the checksums have all other rows of that time")...)
	r.returned = append(r.returned, each(audit.Returned, "rows that were pruned may have returned")...)
	r.differing = append(r.differing, each(audit.Differs, "the checksums do not tell which rows of that time were sent")...)
}

func (m *move) saySome(lines []string) {
	for _, line := range lines[:min(len(lines), maxNamedPeriods)] {
		m.Say(line)
	}
	if more := len(lines) - maxNamedPeriods; more > 0 {
		m.tell("and %d more like these", more)
	}
}
