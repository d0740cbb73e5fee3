package audit

import (
	"reflect"
	"testing"
	"time"
)

// passScene is an Audit of tables that have a slice in each of the minutes 10, 20 and 30.
func passScene(tables int) *Audit {
	a := &Audit{pass: parsePass(nil), now: time.Unix(1e9, 0).UTC(), began: time.Now(), counts: Counts{Totals: map[Key]*Totals{}}}
	for key := range Key(tables) {
		totals := &Totals{id: newID()}
		for _, at := range []Minute{10, 20, 30} {
			totals.periods.add(period{Span: at.span(), sum: sum{rows: sliceRows}})
		}
		a.counts.Totals[key] = totals
		indexed := scanner{Table: &Table{age: 5}, catalog: catalog{Index: nullHighest}}
		a.results = append(a.results, &Result{scanner: indexed, key: key, corrections: &Totals{id: totals.id}})
	}
	a.pass.begin(a.now, false)
	return a
}

// takeSlice lets the next slice of the first table agree.
func takeSlice(t *testing.T, a *Audit, want Span) {
	t.Helper()
	r := a.results[0]
	if r.scanned = a.nextSlice(r, sliceRows); r.scanned != want {
		t.Fatalf("got the slice %v, want %v", r.scanned, want)
	}
	a.advance(true)
}

func TestAPassEndsWithItsLastTable(t *testing.T) {
	for tables, want := range map[int]bool{1: true, 2: false} {
		a := passScene(tables)
		for _, slice := range []Span{{0, 20}, {20, 30}, {30, lastMinute + 1}, {}} {
			takeSlice(t, a, slice)
		}
		if got := !a.pass.Ended.IsZero(); got != want {
			t.Errorf("after one of %d tables, the pass has ended: %t", tables, got)
		}
		a.pass.begin(a.now, false)
		takeSlice(t, a, Span{0, 20})
	}
}

func TestWhatRestartsAPass(t *testing.T) {
	for name, c := range map[string]struct {
		event func(*Audit)
		want  Span
	}{
		"a start":         {func(a *Audit) { a.pass = parsePass(a.pass.encode()) }, Span{20, 30}},
		"an overdue pass": {func(a *Audit) { a.pass.begin(a.now, false) }, Span{20, 30}},
		"a loss":          {func(a *Audit) { a.pass.begin(a.now, true) }, Span{0, 20}},
		"new totals":      {func(a *Audit) { a.counts.Totals[0].id += 2 }, Span{0, 20}},
		"a damaged value": {func(a *Audit) { a.pass = parsePass([]byte(`{"version": 1, "tables": "AAAA"}`)) }, Span{0, 20}},
	} {
		t.Run(name, func(t *testing.T) {
			a := passScene(1)
			takeSlice(t, a, Span{0, 20})
			c.event(a)
			takeSlice(t, a, c.want)
		})
	}
}

func TestAPeriodThatIsMergedDuringItsSliceIsRepeated(t *testing.T) {
	a := passScene(1)
	takeSlice(t, a, Span{0, 20})
	a.results[0].checks = periodChecks{{period: period{Span: Span{10, 21}}}}
	takeSlice(t, a, Span{20, 30})
	takeSlice(t, a, Span{20, 30})
}

func TestWhenTheNextPassIsDue(t *testing.T) {
	began := time.Unix(1e9, 0)
	var got []time.Duration
	for _, scanning := range []time.Duration{time.Second, 41 * time.Second, 3 * time.Hour} {
		p := pass{Began: began, Scanning: scanning}
		got = append(got, p.dueIn(began.Add(scanning)))
	}
	got = append(got, new(pass).dueIn(began))
	if want := []time.Duration{time.Hour, 2 * time.Hour, 24 * time.Hour, 0}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
