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

type testAddress struct{ City string }

type testPart struct {
	Home    *testAddress             `json:",omitempty"`
	Bill    *testAddress             `json:",omitempty"`
	Depot   *struct{ City string }   `json:",omitempty"`
	Items   []struct{ Qty int }      `json:",omitempty"`
	Events  []struct{ At time.Time } `json:",omitempty"`
	Any     map[string]any           `json:",omitempty"`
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
	const entries = `{"ByName":{"secret":{"Cents":30,"SKU":"a"},"b":{"Cents":12,"SKU":"b"}}}`
	const addresses = `{"Bill":{"City":"B","Street":"b"},"Home":{"City":"A","Street":"a"}}`
	const replaced = "removes, moves or overwrites"
	const copied = "looks like a copy"
	copyAddress := func(p *testPart) { p.Bill = p.Home }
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
		"an element is filled in like another": {
			`{"Items":[{"Cents":30,"Qty":1},{"Cents":12}]}`, func(p *testPart) { p.Items[1].Qty = 1 },
			`{"Items":[{"Cents":30,"Qty":1},{"Cents":12,"Qty":1}]}`,
		},
		"a zero time is filled in": {
			`{"Events":[{"At":"0001-01-01T00:00:00Z","By":"x"}]}`, func(p *testPart) { p.Events[0].At = time.Unix(0, 0).UTC() },
			`{"Events":[{"At":"1970-01-01T00:00:00Z","By":"x"}]}`,
		},
		"a known element is edited beside another": {
			`{"Lines":[{"Cents":30,"SKU":"a"},{"qty":1,"sku":"b"}]}`, func(p *testPart) { p.Lines[1].Qty = 2 },
			`{"Lines":[{"Cents":30,"SKU":"a"},{"qty":2,"sku":"b"}]}`,
		},
		"a known element has members that the type omits": {
			`{"Lines":[{"Bin":"","Qty":0,"SKU":"a"},{"Bin":null,"SKU":"b"}]}`, func(p *testPart) { p.Lines = p.Lines[1:] },
			`{"Lines":[{"Bin":null,"SKU":"b"}]}`,
		},
		"a known element has another notation": {
			`{"Events":[{"At":"2026-01-01T00:00:00.000Z"}]}`, func(p *testPart) { p.Events[0].At = p.Events[0].At.Add(time.Hour) },
			`{"Events":[{"At":"2026-01-01T01:00:00Z"}]}`,
		},
		"a quantity is changed":               {lines, func(p *testPart) { p.Lines[0].Qty = 7 }, replaced},
		"the only known member is cleared":    {`{"Items":[{"Qty":1,"Cents":10}]}`, func(p *testPart) { p.Items[0].Qty = 0 }, replaced},
		"a replacement has the same quantity": {lines, func(p *testPart) { p.Lines[0] = testLine{SKU: "z", Qty: 1} }, replaced},
		"an element is removed and one appended": {
			lines, func(p *testPart) { p.Lines = append(p.Lines[:1], testLine{SKU: "z", Qty: 2}) }, replaced,
		},
		"an unknown member is zero": {`{"Lines":[{"Cents":0,"SKU":"a"}]}`, func(p *testPart) { p.Lines[0].SKU = "z" }, replaced},
		"a copy is appended":        {lines, func(p *testPart) { p.Lines = append(p.Lines, p.Lines[0]) }, copied},
		"entries are swapped": {
			entries, func(p *testPart) { p.ByName["secret"], p.ByName["b"] = p.ByName["b"], p.ByName["secret"] }, replaced,
		},
		"an entry is replaced": {entries, func(p *testPart) { p.ByName["secret"] = testLine{SKU: "z"} }, replaced},
		"an entry is copied":   {entries, func(p *testPart) { p.ByName["c"] = p.ByName["secret"] }, copied},
		"an entry is filled in": {
			entries, func(p *testPart) { p.ByName["b"] = testLine{SKU: "b", Bin: "x"} },
			`{"ByName":{"b":{"Bin":"x","Cents":12,"SKU":"b"},"secret":{"Cents":30,"SKU":"a"}}}`,
		},
		"an entry is filled in like another": {
			`{"ByName":{"a":{"Bin":"x","Cents":30},"b":{"Cents":12}}}`, func(p *testPart) { p.ByName["b"] = testLine{Bin: "x"} },
			`{"ByName":{"a":{"Bin":"x","Cents":30},"b":{"Bin":"x","Cents":12}}}`,
		},
		"structs are swapped":                   {addresses, func(p *testPart) { p.Bill, p.Home = p.Home, p.Bill }, copied},
		"a struct is copied":                    {addresses, copyAddress, "to Bill is refused, because it looks like a copy"},
		"a struct is copied to a new place":     {`{"Home":{"City":"A","Street":"a"}}`, copyAddress, copied},
		"a struct is copied over an empty one":  {`{"Bill":{"City":"","Street":""},"Home":{"City":"A","Street":"a"}}`, copyAddress, copied},
		"a known struct is copied over another": {`{"Bill":{"City":"B","Street":"b"},"Home":{"City":"A"}}`, copyAddress, copied},
		"a struct is copied into an interface":  {addresses, func(p *testPart) { p.Any = object{"secret": p.Home} }, copied},
		"a known struct is copied":              {`{"Home":{"City":"A"},"other":1}`, copyAddress, `{"Bill":{"City":"A"},"Home":{"City":"A"},"other":1}`},
		"a struct is edited": {
			addresses, func(p *testPart) { p.Bill.City = "C" },
			`{"Bill":{"City":"C","Street":"b"},"Home":{"City":"A","Street":"a"}}`,
		},
		"a struct of another type looks the same": {
			`{"Depot":{"City":"B","Gate":1},"Home":{"City":"A","Street":"a"}}`, func(p *testPart) { p.Depot.City = "A" },
			`{"Depot":{"City":"A","Gate":1},"Home":{"City":"A","Street":"a"}}`,
		},
		"a large number is copied": {
			`{"Any":{"secret":9007199254740993}}`, func(p *testPart) { p.Any["x"] = p.Any["secret"] }, "has rounded the number",
		},
		"an element is appended": {
			lines, func(p *testPart) { p.Lines = append(p.Lines, testLine{SKU: "c"}) },
			`{"Lines":[{"Cents":30,"Qty":1,"SKU":"a"},{"Cents":12,"Qty":2,"SKU":"b"},{"SKU":"c"}]}`,
		},
		"elements look the same": {
			`{"Lines":[{"Cents":1,"SKU":"a"},{"Cents":2,"SKU":"a"}]}`, func(p *testPart) { p.Lines[1].Bin = "x" },
			`{"Lines":[{"Cents":1,"SKU":"a"},{"Bin":"x","Cents":2,"SKU":"a"}]}`,
		},
		"elements are sorted":    {lines, reverse, "to Lines is refused, because it " + replaced},
		"an element is removed":  {lines, func(p *testPart) { p.Lines = p.Lines[:1] }, replaced},
		"an element is replaced": {lines, func(p *testPart) { p.Lines[1] = testLine{SKU: "c"} }, replaced},
		"a similar element is inserted": {
			lines, func(p *testPart) { p.Lines = slices.Insert(p.Lines, 1, testLine{SKU: "c", Qty: 2}) },
			replaced,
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
		"an array of a fixed size": {`{"Pair":[1,2,3]}`, func(p *testPart) { p.Pair[0] = 5 }, "use a slice"},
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

func TestAnEmbeddedStructMayBeEdited(t *testing.T) {
	type base struct {
		Address testAddress `json:"to,omitzero"`
	}
	type part struct{ base }
	edited, err := edit([]byte(`{"to":{"City":"A","Street":"a"}}`), func(p *part) error {
		p.Address.City = "B"
		return nil
	})
	if want := `{"to":{"City":"B","Street":"a"}}`; err != nil || string(edited) != want {
		t.Errorf("got %s and error %v, want %s", edited, err, want)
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
