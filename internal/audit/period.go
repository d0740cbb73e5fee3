package audit

import (
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"sort"
	"time"
)

// Minute is the age of a row, in minutes since 1970 (UTC). Earlier times count as minute 0, and those from the year
// 6000 on as lastMinute.
type Minute int32

const (
	undated    Minute = -1 // the row has no time
	lastMinute Minute = 2_119_574_880
)

// MinuteOf returns the minute that contains t.
func MinuteOf(t time.Time) Minute { return Minute(min(max(t.Unix()/60, 0), int64(lastMinute))) }

// Time returns the beginning of the minute.
func (at Minute) Time() time.Time { return time.Unix(int64(at)*60, 0).UTC() }

// Span is the minutes from From up to, but not including, To. The zero Span is empty.
type Span struct{ From, To Minute }

// Always returns the Span of all rows, including those without a time.
func Always() Span { return Span{From: undated, To: lastMinute + 1} }

// Since returns the Span of the rows from the minute of t on.
func Since(t time.Time) Span { return Span{From: MinuteOf(t), To: lastMinute + 1} }

// Until returns the Span of the rows up to the end of the minute of t.
func Until(t time.Time) Span { return Span{From: 0, To: MinuteOf(t) + 1} }

func (at Minute) span() Span { return Span{From: at, To: at + 1} }

func (s Span) overlaps(o Span) bool { return s.From < o.To && o.From < s.To }

func (s Span) contains(o Span) bool { return s.From <= o.From && o.To <= s.To }

// With returns the shortest Span that contains s and o.
func (s Span) With(o Span) Span {
	if s == (Span{}) {
		return o
	}
	return Span{From: min(s.From, o.From), To: max(s.To, o.To)}
}

// sum stands for a set of rows. Its hashes wrap around, so rows can be added and subtracted in any order.
type sum struct {
	// rows is the number of rows.
	rows int64
	// ids is the sum of Row.ID.
	ids uint32
	// content is the sum of Row.Content.
	content uint64
}

func (s sum) plus(o sum) sum {
	return sum{rows: s.rows + o.rows, ids: s.ids + o.ids, content: s.content + o.content}
}

func (s sum) minus(o sum) sum {
	return sum{rows: s.rows - o.rows, ids: s.ids - o.ids, content: s.content - o.content}
}

// sameIDs reports whether a difference of two sums is at most one of content.
func (s sum) sameIDs() bool { return s.rows == 0 && s.ids == 0 }

// flags say what is known about a period. Their values are stored.
type flags uint8

const (
	// unknown: the correction contains a difference that nobody has accounted for, so agreement proves nothing.
	unknown flags = 1
	// inexact: rows may have been sent without being counted, so the next difference is no alarm.
	inexact flags = 2
	// retired are flags that only earlier releases set. Their values must not be used again.
	retired flags = 4 | 8
	// undelivered: the period has polled rows that are not delivered yet. Only the result of a scan has this flag.
	undelivered flags = 16
	// doubted: the period has a row that is not accounted for. Only Findings have this flag.
	doubted flags = 32
	// changed: rows were changed after they were sent.
	changed flags = 64
	// altered: the id or the time column was altered, so only the count of the next difference is reliable.
	altered flags = 128
)

// notes are what audits remember of a period.
type notes struct {
	flags flags
	// unsent is a lower bound of the number of unsent rows. The period has an alarm if it is above 0. Deleting the rows
	// does not lower it.
	unsent int64
	// suspected is when an audit first found a difference that it could not accept, or 0.
	suspected Minute
	// gone is the content hash of the rows that were last found missing, or 0. If exactly these rows return, they raise
	// no alarm.
	gone uint32
}

func (n notes) has(f flags) bool { return n.flags&f != 0 }

// unresolved reports whether the period has an alarm, or a difference that is not judged yet.
func (n notes) unresolved() bool { return n.unsent > 0 || n.suspected != 0 }

// period is the sum of the rows of a Span.
type period struct {
	Span
	sum
	notes
}

// negated returns the period that takes the rows of p out of a sum.
func (p period) negated() period { return period{Span: p.Span, sum: sum{}.minus(p.sum)} }

func (p period) merged(o period) period {
	return period{
		Span: p.With(o.Span),
		sum:  p.plus(o.sum),
		notes: notes{
			flags:     p.flags | o.flags,
			unsent:    p.unsent + o.unsent,
			suspected: max(p.suspected, o.suspected),
			gone:      p.gone + o.gone,
		},
	}
}

// periods are sorted, and do not overlap.
type periods []period

// overlapping returns the range of the indexes of the periods that overlap s.
func (ps periods) overlapping(s Span) (from, to int) {
	from = sort.Search(len(ps), func(i int) bool { return ps[i].To > s.From })
	to = from
	for to < len(ps) && ps[to].From < s.To {
		to++
	}
	return from, to
}

// in returns one period for s and all periods that overlap it.
func (ps periods) in(s Span) period {
	all := period{Span: s}
	from, to := ps.overlapping(s)
	for _, p := range ps[from:to] {
		all = all.merged(p)
	}
	return all
}

// add adds p, and merges it with the periods that it overlaps.
func (ps *periods) add(p period) {
	from, to := ps.overlapping(p.Span)
	for _, other := range (*ps)[from:to] {
		p = p.merged(other)
	}
	if to == from+1 {
		(*ps)[from] = p
		return
	}
	*ps = slices.Replace(*ps, from, to, p)
}

// addWithin is add for a list that may have limit periods.
func (ps *periods) addWithin(p period, limit int) {
	ps.add(p)
	if len(*ps) > limit {
		ps.shrink(limit, MinuteOf(time.Now()))
	}
}

// shrink merges neighbors until limit periods are left. Rows without a time stay apart.
func (ps *periods) shrink(limit int, now Minute) {
	for len(*ps) > max(limit, minPeriods) {
		now = min(now, (*ps)[len(*ps)-1].From) // in a backlog, or if all rows are backdated, the newest period is the one that gets rows
		best := Span{}
		lowest := math.Inf(1)
		for i, p := range (*ps)[:len(*ps)-1] {
			both := p.With((*ps)[i+1].Span)
			if cost := mergeCost(both, now); p.From != undated && cost < lowest {
				best = both
				lowest = cost
			}
		}
		ps.add(period{Span: best})
	}
}

// mergeCost is low for a Span that is short for its distance from the present. One that contains the present would not
// close in time.
//
// Its length is taken as that of the smallest aligned power of two around it. So lists that shrink apart from each
// other keep the same boundaries. Otherwise each period of one could overlap two of the other, and together they would
// make one long period.
func mergeCost(s Span, now Minute) float64 {
	length := float64(int64(1) << bits.Len32(uint32(s.From^(s.To-1))))
	if s.contains(now.span()) {
		return length * float64(lastMinute)
	}
	return length / float64(max(now-s.To+1, s.From-now))
}

// alarms returns the periods that have an alarm, without their sums and other notes.
func (ps periods) alarms() (alarms periods) {
	for _, p := range ps {
		if p.unsent > 0 {
			alarms = append(alarms, period{Span: p.Span, notes: notes{unsent: p.unsent}})
		}
	}
	return alarms
}

// withGaps returns the periods together with an empty one for each gap, so that each row has its period. The first
// is that of the rows without a time.
func (ps periods) withGaps() periods {
	all := periods{{Span: undated.span()}}
	fillUpTo := func(end Minute) {
		if from := all[len(all)-1].To; from < end {
			all = append(all, period{Span: Span{From: from, To: end}})
		}
	}

	for _, p := range ps {
		fillUpTo(p.From)
		all.add(p)
	}
	fillUpTo(Always().To)
	return all
}

// commonPeriods returns empty periods that are just wide enough for each period of the lists to lie within one of them.
// Lists merge their periods independently, so they can be compared only in these.
func commonPeriods(lists ...periods) (all periods) {
	for _, list := range lists {
		for _, p := range list {
			all.add(period{Span: p.Span})
		}
	}
	return all
}

// The limits that keep the totals of a database within one record of any store.
const (
	MaxTables  = 5120
	minPeriods = 4
	maxPeriods = 128
)

// periodsEach returns how many periods each of that many tables may have.
func periodsEach(tables int) int {
	return min(max(MaxTables*minPeriods/max(tables, 1), minPeriods), maxPeriods)
}

func (ps periods) appendTo(b []byte) []byte {
	b = appendNumbers(b, int64(len(ps)))
	end := undated
	for _, p := range ps {
		b = appendNumbers(b, int64(p.From-end), int64(p.To-p.From), p.rows, int64(p.flags), p.unsent, int64(p.suspected), int64(p.gone))
		b = binary.BigEndian.AppendUint64(appendHashes(b, p.ids), p.content)
		end = p.To
	}
	return b
}

func (p period) listed(t *Table, rows int64) Rows {
	return Rows{Table: t.String(), From: p.From.Time(), To: p.To.Time(), Count: rows}
}
