package debezium

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

// The tests that compare with Debezium's bytes need servers: test/integration/destinations/formats/debezium_golden_test.go, and `make test-all PART=debezium`.

const testLimit = 1 << 18

// rig routes rows of the standard outbox table. The column type is also a header.
type rig struct {
	router *route.Router
	ev     decode.Event
	m      route.Message
	typ    Column // of the column type
	asked  int    // how often the catalog was asked
	err    error  // of the catalog
}

func newRig(t testing.TB, converter string, expand, nulls bool) *rig {
	block := map[string]string{
		"topic.prefix": "shop", "key.converter": converter, "value.converter": converter, "header.converter": converter,
		"table.expand.json.payload": fmt.Sprint(expand), placementOption: "type:header",
	}
	if nulls {
		block["table.json.payload.null.behavior"] = "optional_bytes"
	}
	o := Parse(block, func(key, problem string) { t.Fatal(key, problem) })
	r, columns := &rig{ev: decode.Event{ID: []byte("1"), AggregateType: []byte("order"), AggregateID: []byte("17")}}, decode.DefaultColumns()
	step := o.Step(&columns, func(_ context.Context, l *decode.Layout) ([]Column, error) {
		described, _ := Assume(l)
		described[decode.RoleType], r.asked = r.typ, r.asked+1
		return described, r.err
	}, testLimit)
	r.router = route.New(route.Config{MaxRecord: testLimit, Sources: []route.Source{{Topic: route.MustTemplate(o.Topic), Steps: []route.Step{step}}}})
	r.ev.Layout = decode.NewLayout(decode.Table{Schema: "public", Name: "outbox", Columns: columns}, &r.ev)
	for role := range decode.StandardRoles {
		r.ev.Layout.Types[role].OID = decode.TextOID
	}
	return r
}

func (r *rig) fill(payload string) error {
	r.ev.Payload = []byte(payload)
	return r.router.Fill(context.Background(), &r.m, &r.ev)
}

func TestCatalogIsAskedOnceAndOnlyForSchemas(t *testing.T) {
	r := newRig(t, JSON, true, false)
	if err := r.fill("{}"); err != nil || r.asked != 0 {
		t.Errorf("without schemas: asked %d times, %v", r.asked, err)
	}
	r = newRig(t, JSONSchema, true, false)
	r.err = io.EOF
	if !errors.Is(r.fill("{}"), io.EOF) {
		t.Error("the error of the catalog is lost")
	}
	r.err = nil
	if errors.Join(r.fill("{}"), r.fill("{}")) != nil || r.asked != 2 {
		t.Errorf("asked %d times, want once with an error and once without", r.asked)
	}
}

func TestPayloadsThatGrowAreRejectedEarly(t *testing.T) {
	var objects, members strings.Builder
	for i := range 3000 {
		fmt.Fprintf(&objects, `{"f%d":1},`, i)
		fmt.Fprintf(&members, `"f%d":{},`, i)
	}
	for _, payload := range []string{`{"a":[` + objects.String() + `{}]}`, `{"` + strings.Repeat("n", 20_000) + `":{` + members.String() + `"z":1}}`} {
		r := newRig(t, JSONSchema, true, false)
		if e, ok := errors.AsType[*route.PoisonError](r.fill(payload)); !ok || e.Kind != route.TooLarge || len(r.m.Value) > 2*testLimit {
			t.Errorf("%.20s: %v after %d bytes", payload, e, len(r.m.Value))
		}
	}
}

func TestAnExpandedPayloadLeavesNothingForTheNext(t *testing.T) {
	large := `{"a":[` + strings.Repeat(`{"b":[1]},`, maxArena) + `{"c":true}]}`
	used := newRig(t, JSONSchema, true, true)
	for _, payload := range []string{`{"a":[{"b":null},{"b":{"c":1},"d":2}]}`, `{"x":[{"y":"z"}]}`, `{"a":[1,"x"]}`, large, `{"a":{"b":null}}`, large} {
		fresh := newRig(t, JSONSchema, true, true)
		if err := errors.Join(used.fill(payload), fresh.fill(payload)); err != nil || !bytes.Equal(used.m.Value, fresh.m.Value) {
			t.Errorf("%.40s: %v\n got %.400s\nwant %.400s", payload, err, used.m.Value, fresh.m.Value)
		}
	}
}

func TestObjectsAndArraysOfAPayloadNeedNoAllocation(t *testing.T) {
	r := newRig(t, JSON, true, false)
	allocations := func(payload string) float64 {
		return testing.AllocsPerRun(maxArena, func() {
			if err := r.fill(payload); err != nil {
				t.Fatal(err)
			}
		})
	}
	if empty, nested := allocations(`{}`), allocations(`{"a":[{"b":1},{"b":2}],"c":{"d":["e"]}}`); nested > empty {
		t.Errorf("%v allocations, but %v for an empty object", nested, empty)
	}
}

// keeps reports whether the JSON value got has all of want. Only members that are null or an empty array may be missing.
func keeps(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		members, ok := got.(map[string]any)
		for name := range want {
			ok = ok && keeps(members[name], want[name])
		}
		return ok
	case []any:
		items, _ := got.([]any)
		ok := len(items) == len(want)
		for i := range want {
			ok = ok && keeps(items[i], want[i])
		}
		return ok
	}
	return got == want
}

func FuzzExpandLosesNothing(f *testing.F) {
	for _, seed := range []string{
		`{"a":[{"b":{"c":1}},{"b":{"d":"\ud83d\ude80 \ud83d\n"},"e":[]}],"f":null}`, `{"m":[[{"a":null}],[{"a":[2.50],"b":3}],[]]}`,
		`{"a":1,"a":[true,null]} x`, `{"a":[1,"x"],"":1e400}`, strings.Repeat(`{"a":`, maxDepth+1) + "1" + strings.Repeat("}", maxDepth+1),
	} {
		f.Add(seed, false)
		f.Add(seed, true)
	}
	f.Fuzz(func(t *testing.T, payload string, nulls bool) {
		_ = newRig(t, String, true, nulls).fill(payload) // must not panic
		r := newRig(t, JSONSchema, true, nulls)
		var want any
		if r.fill(payload) != nil || !utf8.ValidString(payload) {
			return
		}
		var got struct{ Payload any }
		if err := json.Unmarshal(r.m.Value, &got); err != nil || !utf8.Valid(r.m.Value) || !json.Valid(SortFields(r.m.Value)) {
			t.Fatalf("%v: %s", err, r.m.Value)
		}
		if got.Payload != payload && json.Unmarshal([]byte(payload), &want) == nil && !keeps(got.Payload, want) {
			t.Errorf("%s became %s", payload, r.m.Value)
		}
	})
}

func FuzzColumn(f *testing.F) {
	for typ, seed := range map[string]string{
		"numeric": "-0.00000012", "timestamptz": "0044-03-15 12:00:00.5+00 BC", "interval": "1 year -2 days +03:04:05.6", "float4": "1e-45",
		"bytea": `\x00ff`, "date": "infinity", "int8": "-7", "text": `a\"`,
	} {
		f.Add(typ, int32(-1), false, seed)
		f.Add(typ, int32(12<<16+8+4), true, `{"`+seed+`",NULL}`)
	}
	f.Fuzz(func(t *testing.T, typ string, modifier int32, array bool, text string) {
		r := newRig(t, JSONSchema, false, false)
		r.typ, r.ev.Type = Column{Type: typ, Modifier: modifier, Array: array, Default: text}, []byte(text)
		if err := r.fill("{}"); err == nil {
			if header, _ := r.m.Header("type"); !json.Valid(header) {
				t.Errorf("%q became %s", text, header)
			}
		}
	})
}

func TestSortFieldsHidesOnlyTheOrderInsideArrays(t *testing.T) {
	for other, same := range map[string]bool{
		`{"x":1,"l":[{"b":"],\"","a":1},2]}`: true, `{"l":[{"a":1,"b":"],\""},2],"x":1}`: false, `{"x":1,"l":[2,{"a":1,"b":"],\""}]}`: false,
		`{"x":1,"l":[{"a":1.0,"b":"],\""},2]}`: false, `{"x":1,"l":[{"a": 1,"b":"],\""},2]}`: false,
	} {
		if bytes.Equal(SortFields([]byte(`{"x":1,"l":[{"a":1,"b":"],\""},2]}`)), SortFields([]byte(other))) != same {
			t.Errorf("%s: want %t", other, same)
		}
	}
}
