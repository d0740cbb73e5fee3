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
	const want = "01000000012fc32b030000000300000005000000000400020200000000a00d7ab75bc6ab0d6f80ed12bef63b0202000000004b9e9fdf11ae6e0be4516f0d"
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
	noon := HourOf(time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC))
	for text, want := range map[string]Hour{
		"2026-03-01 12:59:59.999999+00": noon, "2026-03-01 12:00:00": noon, "2026-03-01": noon - 12, "1969-12-31 23:00:00+00": 0, "2026-03-01 BC": 0,
		"-infinity": 0, "infinity": lastHour, "12026-03-01": lastHour, "": undated, "yesterday evening": undated,
	} {
		if got := hourOfTime([]byte(text)); got != want {
			t.Errorf("%q: got hour %d, want %d", text, got, want)
		}
	}
	inRFC := HourOf(time.Date(2022, 2, 22, 19, 22, 22, 0, time.UTC))
	for id, want := range map[string]Hour{
		"017F22E2-79B0-7000-8000-000000000000": inRFC, "017f22e2-79b0-4000-8000-000000000000": undated, "ffffffff-ffff-7000-8000-000000000000": lastHour, "42": undated,
	} {
		if got := hourOfUUID([]byte(id)); got != want {
			t.Errorf("%s: got hour %d, want %d", id, got, want)
		}
	}
}

func TestAllTablesFitIntoOneRecordWithAnyTimes(t *testing.T) {
	random, tables := rand.New(rand.NewPCG(1, 0)), map[Key]*Totals{}
	for range MaxTables {
		totals, want := NewTotals(outbox(), Basis{1, 1}), sum{}
		for range 30 {
			p := Row{Hour(random.Int32N(int32(lastHour))), random.Uint32(), random.Uint64()}.period()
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

func TestRecentPeriodsStayShortForYears(t *testing.T) {
	const first, now = 400_000, 400_000 + 3*365*24
	for limit, longestAfterAWeek := range map[int]Hour{maxPeriods: 24, 48: 72, minPeriods: now} {
		var ps periods
		for h := Hour(first); h <= now; h++ {
			ps.add(Row{Hour: h}.period())
			ps.shrink(limit, h)
		}
		present, week := ps.in(Hour(now).span()), ps.in(Hour(now-7*24).span())
		if present.From != now || week.To-week.From > longestAfterAWeek {
			t.Errorf("with %d periods, the present one is %v, and that of a week ago %v", limit, present.Span, week.Span)
		}
	}
}

func FuzzTotals(f *testing.F) {
	f.Add((&Totals{id: 1, edition: 2, periods: periods{Row{Hour: undated}.period(), {Span{5, 9}, sum{-3, 1, 2}, notes{unknown, 1, 7, 9}}}}).Bytes())
	f.Add([]byte("2026-03-01 12:00:00+00"))
	f.Add([]byte(someID))
	f.Fuzz(func(t *testing.T, stored []byte) {
		rows, _ := ParseRows(stored)
		for _, r := range append(rows, Row{Hour: hourOfTime(stored)}, Row{Hour: hourOfUUID(stored)}) {
			if !Always().contains(r.Span()) {
				t.Errorf("got hour %d", r.Hour)
			}
		}
		totals, err := ParseTotals(stored)
		if err != nil {
			return
		}
		again, err := ParseTotals(totals.Bytes())
		if err != nil || !reflect.DeepEqual(totals, again) || len(frame(totals.periods)) != len(totals.periods) {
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
