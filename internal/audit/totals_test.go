package audit

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
)

func outbox() *Table {
	return NewTable(decode.Table{Schema: "public", Name: "outbox", Columns: decode.DefaultColumns()}, "", nil, 1024)
}

func eventOf(t *Table, id, key string, payload []byte) *decode.Event {
	ev := &decode.Event{ID: []byte(id), AggregateType: []byte("order"), AggregateID: []byte(key), Payload: payload}
	ev.Layout = decode.NewLayout(t.Table, ev)
	return ev
}

const someID = "019b7a3c-1f00-7abc-8def-0123456789ab"

// Totals that were stored earlier must still agree with the same rows.
func TestTheStoredFormIsFrozen(t *testing.T) {
	totals := NewTotals(outbox(), Basis{3, 5})
	totals.id = 1
	totals.Add(outbox().Row(eventOf(outbox(), someID, "k", []byte("{}"))), maxPeriods)
	totals.Add(outbox().Row(eventOf(outbox(), "7", "", nil)), maxPeriods)
	const want = "01000000012fc32b030000000300000005000000000400020200000000a00d7ab75bc6ab0d6f80ed12e2c58b1c0202000000004b9e9fdf11ae6e0be4516f0d"
	if got := hex.EncodeToString(totals.Bytes()); got != want {
		t.Errorf("got %s", got)
	}
}

func TestOtherContentHasAnotherSum(t *testing.T) {
	table, seen := outbox(), map[uint64]int{}
	for i, rows := range [][2]*decode.Event{
		{eventOf(table, "1", "a", []byte("x")), eventOf(table, "2", "b", []byte("y"))},
		{eventOf(table, "1", "a", []byte("y")), eventOf(table, "2", "b", []byte("x"))},
		{eventOf(table, "1", "x", []byte("a")), eventOf(table, "2", "b", []byte("y"))},
		{eventOf(table, "1", "ax", []byte{}), eventOf(table, "2", "b", []byte("y"))},
		{eventOf(table, "1", "ax", nil), eventOf(table, "2", "b", []byte("y"))},
	} {
		total := table.Row(rows[0]).Content + table.Row(rows[1]).Content
		if earlier, ok := seen[total]; ok {
			t.Errorf("the pairs %d and %d have the same sum", earlier, i)
		}
		seen[total] = i
	}
}

func TestAges(t *testing.T) {
	noon := MinuteOf(time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC))
	for text, want := range map[string]Minute{
		"2026-03-01 12:59:59.999999+00": noon + 59, "2026-03-01 12:00:00": noon, "2026-03-01": noon - 12*60, "1969-12-31 23:00:00+00": 0, "2026-03-01 BC": 0,
		"-infinity": 0, "infinity": lastMinute, "12026-03-01": lastMinute, "": undated, "yesterday evening": undated,
	} {
		if got := minuteOfTime([]byte(text)); got != want {
			t.Errorf("%q: got minute %d, want %d", text, got, want)
		}
	}
	inRFC := MinuteOf(time.Date(2022, 2, 22, 19, 22, 22, 0, time.UTC))
	for id, want := range map[string]Minute{
		"017F22E2-79B0-7000-8000-000000000000": inRFC, "017f22e2-79b0-4000-8000-000000000000": undated, "ffffffff-ffff-7000-8000-000000000000": lastMinute, "42": undated,
	} {
		if got := minuteOfUUID([]byte(id)); got != want {
			t.Errorf("%s: got minute %d, want %d", id, got, want)
		}
	}
}

func TestAllTablesFitIntoOneRecordWithAnyTimes(t *testing.T) {
	random, tables := rand.New(rand.NewPCG(1, 0)), map[Key]*Totals{}
	for range MaxTables {
		totals, want := NewTotals(outbox(), Basis{1, 1}), sum{}
		for range 30 {
			p := Row{Minute(random.Int32N(int32(lastMinute))), random.Uint32(), random.Uint64()}.period()
			p.rows, p.flags = random.Int64N(1e6), unknown
			totals.periods.addWithin(p, periodsEach(MaxTables))
			want = want.plus(p.sum)
		}
		if got := totals.periods.in(Always()).sum; got != want {
			t.Fatalf("merging has changed the sum from %v to %v", want, got)
		}
		totals.oid = random.Uint32()
		tables[Key(random.Uint64())] = totals
	}
	shrinkAll(tables)
	value, _ := json.Marshal(storedCorrections{version, encodeTables(tables)})
	if len(value) > 1_000_000 {
		t.Errorf("the value has %d bytes", len(value))
	}
}

const day = 24 * 60

// written returns the periods of a table that has got a row every few minutes for that many days.
func written(days, now Minute, limit int) (ps periods) {
	for at := now - days*day; at <= now; at += 20 {
		ps.add(Row{Minute: at}.period())
		ps.shrink(limit, at)
	}
	return ps
}

func TestRecentPeriodsStayShort(t *testing.T) {
	const now = 30_000_000
	for limit, longestAfterAWeek := range map[int]Minute{maxPeriods: day, 48: 3 * day, minPeriods: now} {
		ps := written(365, now, limit)
		present, week := ps.in(Minute(now).span()), ps.in(Minute(now-7*day).span())
		if present.From != now || week.To-week.From > longestAfterAWeek {
			t.Errorf("with %d periods, the present one is %v, and that of a week ago %v", limit, present.Span, week.Span)
		}
	}
}

func TestListsThatShrinkApartKeepCommonBoundaries(t *testing.T) {
	const now = 30_000_000
	if got := len(commonPeriods(written(90, now, maxPeriods), written(30, now-7, 4*maxPeriods))); got < maxPeriods {
		t.Errorf("together they have %d periods", got)
	}
}

func FuzzTotals(f *testing.F) {
	f.Add((&Totals{id: 1, edition: 2, periods: periods{Row{Minute: undated}.period(), {Span{5, 9}, sum{-3, 1, 2}, notes{unknown, 1, 7, 9}}}}).Bytes())
	f.Add([]byte("2026-03-01 12:00:00+00"))
	f.Add([]byte(someID))
	f.Fuzz(func(t *testing.T, stored []byte) {
		rows, _ := ParseRows(stored)
		for _, r := range append(rows, Row{Minute: minuteOfTime(stored)}, Row{Minute: minuteOfUUID(stored)}) {
			if !Always().contains(r.Span()) {
				t.Errorf("got minute %d", r.Minute)
			}
		}
		totals, err := ParseTotals(stored)
		if err != nil {
			return
		}
		again, err := ParseTotals(totals.Bytes())
		if err != nil || !reflect.DeepEqual(totals, again) || len(commonPeriods(totals.periods)) != len(totals.periods) {
			t.Errorf("got %+v, and then %+v, %v", totals, again, err)
		}
	})
}

func BenchmarkRow(b *testing.B) {
	table := outbox()
	ev, totals := eventOf(table, someID, "order-42", bytes.Repeat([]byte("x"), 250)), NewTotals(table, Basis{})
	for b.Loop() {
		totals.Add(table.Row(ev), maxPeriods)
	}
}
