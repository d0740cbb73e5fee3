package audit

import (
	"encoding/json"
	"maps"
	"slices"
	"time"
)

// pass says how far the audit has come in comparing all periods. It decides what a bridge compares next, and what a
// Report calls verified. No row is deleted or published by it. Its times are by Postgres' clock.
type pass struct {
	// Began is when the latest pass began. It is zero if the tables were then too small for slices.
	Began time.Time `json:"began,omitzero"`
	// Ended is when a pass last ended. It is before Began while one is under way.
	Ended time.Time `json:"ended,omitzero"`
	// Scanning is how long the latest pass has read rows, including the rests between its steps.
	Scanning time.Duration `json:"scanning_ns"`
	// Recent is how far the audits of recent rows have come.
	Recent time.Time `json:"recent,omitzero"`

	// tables has the positions by Totals.id, so a table with new totals starts over.
	tables map[uint32]tablePass
}

// tablePass is the state of a pass in one table.
type tablePass struct {
	// next is where the next slice begins.
	next Minute
	// compared has the number of rows that the bridge had counted in each period when it last agreed with the table.
	compared periods
}

func (p tablePass) done() bool { return p.next > lastMinute }

// uncompared returns how many rows of a period no comparison has seen.
func (p tablePass) uncompared(check periodCheck) int64 {
	if check.scanned {
		return 0
	}
	countedSince := check.counted.rows - p.compared.in(check.Span).rows
	return max(min(countedSince, check.found.rows), 0)
}

// position returns the position of a table in its present totals.
func (a *Audit) position(r *Result) tablePass {
	if totals := a.counts.Totals[r.key]; totals == nil || totals.id != r.corrections.id {
		return tablePass{}
	}
	return a.pass.tables[r.corrections.id]
}

// passPause returns the pause after a pass that has worked for some time.
func passPause(worked time.Duration) time.Duration {
	const rest, overhead = 200, 5 * time.Second
	return min(max(rest*(worked-overhead), time.Hour), 24*time.Hour)
}

// dueIn returns the time until the next pass. What the bridge does between the slices counts as a part of the pause.
func (p *pass) dueIn(now time.Time) time.Duration {
	if now.Before(p.Began) { // the clock was set back
		return 0
	}
	return max(p.Began.Add(p.Scanning+passPause(p.Scanning)).Sub(now), 0)
}

// begin starts a pass. A table that has not finished the former one continues where it is, unless restart is true.
func (p *pass) begin(now time.Time, restart bool) {
	p.Began = now
	p.Scanning = 0
	for id, at := range p.tables {
		if at.done() || restart {
			at.next = 0
			p.tables[id] = at
		}
	}
}

// advance moves the positions past what was just judged. Apart from a slice, only a scan of a whole table counts.
func (a *Audit) advance(isSlice bool) {
	tables := slices.DeleteFunc(slices.Clone(a.results), func(r *Result) bool { return r.Obstacle != nil || r.Dropped })
	if len(tables) == 0 {
		return
	}
	allWhole := true
	allDone := true
	var scanning time.Duration
	for _, r := range tables {
		at := a.position(r)
		whole := r.scanned == Always()
		if whole || isSlice {
			at.next = max(at.next, r.judgedUpTo())
			a.pass.tables[r.corrections.id] = at
			scanning += r.scanning
		}
		allWhole = allWhole && whole
		allDone = allDone && at.done()
	}
	underWay := a.pass.Ended.Before(a.pass.Began)
	if allWhole || (allDone && underWay) {
		a.pass.Ended = a.clock()
	}
	switch {
	case allWhole && !a.needsSlices():
		a.pass.Began = time.Time{}
	case allWhole:
		a.pass.Began = a.now
		a.pass.Scanning = scanning
	case isSlice && underWay:
		a.pass.Scanning += scanning
	}
}

// noteCompared records the periods that agree now, and forgets the totals that no longer exist.
func (a *Audit) noteCompared() {
	recent := a.now
	for _, r := range a.results {
		if r.scanned == (Span{}) {
			continue
		}
		at := a.position(r)
		var compared periods
		for _, p := range r.checks {
			rows := p.counted.rows
			if !p.scanned || !p.agrees() {
				rows = min(rows, at.compared.in(p.Span).rows)
			}
			if rows > 0 {
				compared = append(compared, period{Span: p.Span, sum: sum{rows: rows}})
			}
			if p.stillFilling() && p.From.Time().Before(recent) {
				recent = p.From.Time()
			}
		}
		a.pass.tables[r.corrections.id] = tablePass{next: at.next, compared: compared}
	}
	if a.current {
		a.pass.Recent = recent
	}
	exists := map[uint32]bool{}
	for _, totals := range a.counts.Totals {
		exists[totals.id] = true
	}
	maps.DeleteFunc(a.pass.tables, func(id uint32, _ tablePass) bool { return !exists[id] })
}

type storedPass struct {
	Version int `json:"version"`
	pass
	Tables []byte `json:"tables"`
}

func (p *pass) encode() []byte {
	var tables []byte
	for _, id := range slices.Sorted(maps.Keys(p.tables)) {
		tables = appendNumbers(appendHashes(tables, id), int64(p.tables[id].next))
		tables = p.tables[id].compared.appendTo(tables)
	}
	value, _ := json.Marshal(storedPass{Version: version, pass: *p, Tables: tables}) // its times are before the year 10000
	return value
}

// parsePass returns a pass that has compared nothing if the value is missing or cannot be read.
func parsePass(value []byte) pass {
	none := pass{tables: map[uint32]tablePass{}}
	var stored storedPass
	if json.Unmarshal(value, &stored) != nil || stored.Version != version {
		return none
	}
	stored.tables = map[uint32]tablePass{}
	for r := (&reader{rest: stored.Tables}); len(r.rest) > 0; {
		id := r.uint32()
		at := tablePass{next: Minute(r.number()), compared: r.periods()}
		if r.failed || at.next < 0 {
			return none
		}
		stored.tables[id] = at
	}
	return stored.pass
}
