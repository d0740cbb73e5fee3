package poll

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
)

const (
	storedProgress = `{"public.outbox":{"system_id":"7","oid":16385,"done":"10:20:10,14","next":"14:30:14","after":5,"high":9},"public.queue":{"marked":true}}`
	storedRecord   = `{"id": "a", "name": "shop", "epoch": 3, "holder": "h", "writes": 4, "version": 1, "switched": null, "progress": ` + storedProgress + `}`
)

func TestStoredRecordOpens(t *testing.T) {
	want := Record{Version: 1, ID: "a", Holder: "h", Epoch: 3, Writes: 4, Places: Places{
		"public.outbox": {SystemID: "7", OID: 16385, Done: "10:20:10,14", Next: "14:30:14", After: 5, High: 9}, "public.queue": {Marked: true},
	}}
	if got, err := parseRecord([]byte(storedRecord)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	if got, _ := json.Marshal(want.Places); string(got) != storedProgress {
		t.Errorf("got %s, want %s", got, storedProgress)
	}
	if _, err := parseRecord([]byte(strings.Replace(storedRecord, `"version": 1`, `"version": 2`, 1))); err == nil {
		t.Error("a later version was read")
	}
}

func TestStoredConfigurationOpens(t *testing.T) {
	const stored = `{"version":1,"letters":"topic d","witnessed":true,"doubt":"x","progress":{"t":{"way":
		{"by":"status","column":"s","number":3,"pending":["new"],"null_is_pending":true,"sent":"done","order":"id"}}}}`
	want := Record{Version: 1, Letters: "topic d", Witnessed: true, Doubt: "x", Places: Places{"t": {Way: &Way{"status", "s", 3, []string{"new"}, true, "done", "id", ""}}}}
	if got, err := parseRecord([]byte(stored)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestStoredWitnessOpens(t *testing.T) {
	d := &Database{Key: "shop/walferry_shop"}
	if got, want := d.progressCopy(state.Values{"shop/walferry_shop/poll/1": []byte(`{"version":1,"record":"a","writes":4}`)}), (progressCopy{Version: 1, Record: "a", Writes: 4}); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A dead letter that is added again after a crash counts once only if it has the same name. Another row must have another.
func TestNameIdentifiesAVersionOfARow(t *testing.T) {
	b, seen := &batch{values: &values{}}, map[event.Position]bool{}
	for _, row := range []string{"7 (0,1) 9 a", "8 (0,1) 9 a", "7 (1,0) 9 a", "7 (0,1) 8 a", "7 (0,1) 9 b", "7 (0,1) 9 a"} {
		var columns [][]byte
		for value := range strings.FieldsSeq(row) {
			columns = append(columns, []byte(value))
		}
		id := parseRowID(columns[:3])
		b.add(id, id.name(columns[3:], nil, 1), columns[3:], nil)
		name := event.RowName(b.names[len(b.names)-1])
		if parsed, err := event.ParsePosition(name.String()); err != nil || parsed != name || name.InWAL() {
			t.Errorf("%s: got %v, %v", name, parsed, err)
		}
		seen[name] = true
	}
	if len(seen) != 5 || b.names[0] != b.names[5] {
		t.Errorf("got the names %v, want only the first and the last to be equal", b.names)
	}
}

func FuzzParseRecord(f *testing.F) {
	f.Add(storedRecord)
	f.Add(`{"progress": {"t": {"done": "1:2:'"}}}`)
	f.Fuzz(func(t *testing.T, text string) {
		r, err := parseRecord([]byte(text))
		for _, p := range r.Places {
			if err == nil && strings.Trim(p.Done+p.Next, "0123456789:,") != "" {
				t.Errorf("accepted %+v", p)
			}
		}
	})
}
