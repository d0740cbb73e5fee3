package saga

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

type testLine struct {
	SKU string
	Bin string `json:",omitempty"`
	Qty int    `json:",omitempty"`
}

type testPart struct {
	Receipt string
	Lines   []testLine
	ByName  map[string]testLine
	Pointer *testLine            `json:",omitempty"`
	Inner   struct{ Bin string } `json:",omitzero"`
	Floats  []float64
	Float   float64
	Pair    [2]int
	At      time.Time
	Raw     json.RawMessage `json:",omitempty"`
}

func TestEdit(t *testing.T) {
	const lines = `{"Lines":[{"Cents":30,"Qty":1,"SKU":"a"},{"Cents":12,"Qty":2,"SKU":"b"}]}`
	receipt := func(p *testPart) { p.Receipt = "r" }
	reverse := func(p *testPart) { slices.Reverse(p.Lines) }
	for name, c := range map[string]struct {
		whole  string
		change func(*testPart)
		want   string // the data, or a part of the error
	}{
		"a member":                  {`{"other":1.10,"Receipt":""}`, receipt, `{"Receipt":"r","other":1.10}`},
		"a member in another case":  {`{"receipt":"","lines":[]}`, receipt, `{"lines":[],"receipt":"r"}`},
		"a member in two spellings": {`{"Receipt":"","receipt":""}`, receipt, "to Receipt is refused, because the step's type would read"},
		"beside raw JSON":           {`{"Raw":{"b":1,"a":null}}`, receipt, `{"Raw":{"a":null,"b":1},"Receipt":"r"}`},
		"too much":                  {`{"other":"` + strings.Repeat("x", maxDataBytes-20) + `"}`, receipt, "the limit is"},
		"an element gets a member": {
			lines, func(p *testPart) { p.Lines[0].Bin = "x" },
			`{"Lines":[{"Bin":"x","Cents":30,"Qty":1,"SKU":"a"},{"Cents":12,"Qty":2,"SKU":"b"}]}`,
		},
		"an element gets the value of another": {
			lines, func(p *testPart) { p.Lines[0].Qty = 2 },
			`{"Lines":[{"Cents":30,"Qty":2,"SKU":"a"},{"Cents":12,"Qty":2,"SKU":"b"}]}`,
		},
		"an element is appended": {
			lines, func(p *testPart) { p.Lines = append(p.Lines, testLine{SKU: "c"}) },
			`{"Lines":[{"Cents":30,"Qty":1,"SKU":"a"},{"Cents":12,"Qty":2,"SKU":"b"},{"SKU":"c"}]}`,
		},
		"elements look the same": {
			`{"Lines":[{"Cents":1,"SKU":"a"},{"Cents":2,"SKU":"a"}]}`, func(p *testPart) { p.Lines[1].Bin = "x" },
			`{"Lines":[{"Cents":1,"SKU":"a"},{"Bin":"x","Cents":2,"SKU":"a"}]}`,
		},
		"elements are sorted":    {lines, reverse, "to Lines is refused, because it removes, moves or replaces"},
		"an element is removed":  {lines, func(p *testPart) { p.Lines = p.Lines[:1] }, "removes, moves or replaces"},
		"an element is replaced": {lines, func(p *testPart) { p.Lines[1] = testLine{SKU: "c"} }, "removes, moves or replaces"},
		"a similar element is inserted": {
			lines, func(p *testPart) { p.Lines = slices.Insert(p.Lines, 1, testLine{SKU: "c", Qty: 2}) },
			"removes, moves or replaces",
		},
		"the array is removed":       {lines, func(p *testPart) { p.Lines = nil }, "it removes a value"},
		"known elements are sorted":  {`{"Lines":[{"sku":"a"},{"Qty":2}]}`, reverse, `{"Lines":[{"Qty":2},{"sku":"a"}]}`},
		"a struct is cleared":        {`{"Inner":{"Bin":"x","Cents":3}}`, func(p *testPart) { p.Inner.Bin = "" }, `{"Inner":{"Cents":3}}`},
		"a struct is filled":         {`{"Inner":{"Cents":3}}`, func(p *testPart) { p.Inner.Bin = "x" }, `{"Inner":{"Bin":"x","Cents":3}}`},
		"a pointer is cleared":       {`{"Pointer":{"SKU":"a","Cents":3}}`, func(p *testPart) { p.Pointer = nil }, "to Pointer is refused"},
		"a known pointer is cleared": {`{"Pointer":{"SKU":"a"}}`, func(p *testPart) { p.Pointer = nil }, `{}`},
		"an entry is deleted": {
			`{"ByName":{"secret":{"SKU":"a","Cents":3}}}`, func(p *testPart) { delete(p.ByName, "secret") },
			"to ByName is refused",
		},
		"beside a large number": {
			`{"Floats":[9007199254740993,1.10]}`, func(p *testPart) { p.Floats = append(p.Floats, 2) },
			`{"Floats":[9007199254740993,1.10,2]}`,
		},
		"a large number":           {`{"Float":9007199254740993}`, func(p *testPart) { p.Float += 2 }, "has rounded the number"},
		"another notation":         {`{"Float":1.50}`, func(p *testPart) { p.Float++ }, `{"Float":2.5}`},
		"an array of a fixed size": {`{"Pair":[1,2,3]}`, func(p *testPart) { p.Pair[0] = 5 }, "it removes a value"},
		"a time in another notation": {
			`{"At":"2026-01-01T00:00:00.000Z"}`, func(p *testPart) { p.At = p.At.Add(time.Hour) },
			`{"At":"2026-01-01T01:00:00Z"}`,
		},
	} {
		edited, err := edit([]byte(c.whole), func(p *testPart) error {
			c.change(p)
			return nil
		})
		refusedAsWanted := isDeadLetter(err) && strings.Contains(err.Error(), c.want) && !strings.Contains(err.Error(), "secret")
		mergedAsWanted := err == nil && string(edited) == c.want
		if !refusedAsWanted && !mergedAsWanted {
			t.Errorf("%s: got %.200s and error %v, want %s", name, edited, err, c.want)
		}
	}
}

func TestARefusalNamesNoKeyOfAMap(t *testing.T) {
	_, err := edit([]byte(`{"secret":{"Cents":3}}`), func(m *map[string]testLine) error {
		clear(*m)
		return nil
	})
	if got, want := fmt.Sprint(err), "the change to the data is refused"; !strings.Contains(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestChangesThatLookLikeALoss(t *testing.T) {
	const data = `{"a":{"l":[{"SKU":"a","Cents":30,"Gift":true,"Zero":0},{"SKU":"b","Cents":12}]},"n":9007199254740993,"ns":[9007199254740993,1.10]}`
	for changes, want := range map[string]error{
		`{"a":{"l":[{"SKU":"a","Gift":true},{"SKU":"b"}]}}`:                       errDropped,
		`{"a":{"l":[{"SKU":"a","Cents":30},{"SKU":"b","Cents":12}]}}`:             errDropped,
		`{"a":{"l":[{"SKU":"b"}]}}`:                                               errDropped,
		`{"a":{"l":[{"SKU":"b","Cents":12}]}}`:                                    nil,
		`{"a":{"l":[{"sku":"b","Cents":0},{"sku":"a","Cents":30,"Gift":false}]}}`: nil,
		`{"a":{"l":[]}}`:                    nil,
		`{"a":null}`:                        nil,
		`{"n":9007199254740992}`:            errRounded,
		`{"n":9007199254740994}`:            nil,
		`{"ns":[9007199254740992,1.1,7]}`:   errRounded,
		`{"ns":[9007199254740993,1.1,7.0]}`: nil,
	} {
		if _, err := applyChanges[object]([]byte(data), []byte(changes), false); !same(err, want) {
			t.Errorf("%s: got %v, want %v", changes, err, want)
		}
		if _, err := applyChanges[object]([]byte(data), []byte(changes), true); err != nil {
			t.Errorf("%s, lossless: got %v, want no error", changes, err)
		}
	}
}
