package history

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// session does what a bridge does at its start, and returns the memory with what it stores.
func session(values state.Values, cfg *Config, systemID string, walEnd event.LSN, tables map[uint32]string) (*Memory, state.Values) {
	m := New(cfg, "k")
	m.Load(values)
	m.Use(systemID, walEnd, &replication.Publication{Names: tables})
	return m, m.Beside(func(*checkpoint.Checkpoint) state.Values { return state.Values{} })(nil)
}

func outbox(table string, uses ...string) *Config {
	e := Entry{Table: table, Uses: map[string]string{}}
	for pair := range slices.Chunk(uses, 2) {
		e.Uses[pair[0]] = pair[1]
	}
	return &Config{Tables: []Entry{e}}
}

func TestWhatStandsForAColumn(t *testing.T) {
	names := map[uint32]string{7: "s.t"}
	_, values := session(nil, outbox("s.t", "payload", "a", "topic * 0", "x"), "1", 10, names)
	_, values = session(values, outbox("s.t", "payload", "b", "topic * 0", "x", "header h?", "h"), "1", 20, names)
	m, _ := session(values, outbox("s.t", "payload", "c", "topic *.* 0", "x", "topic *.* 1", "y", "header h?", "h2"), "1", 30, names)
	for _, c := range []struct {
		column, has, want string
	}{
		{"c", "b", "b until 0/1E"},
		{"c", "a", "a until 0/14"},
		{"c", "z", " until 0/0"},
		{"h2", "h", "h until 0/1E"},
		{"h2", "a", " until 0/14"}, // NULL
		{"y", "x", " until 0/0"},   // a topic needs a value
	} {
		was, until := m.Column(decode.Table{Schema: "s", Name: "t"}, decode.Relation{OID: 7, Schema: "s", Name: "t", Columns: []string{c.has}}, c.column)
		if got := fmt.Sprint(was, " until ", until); got != c.want {
			t.Errorf("%s in a row with %s: got %q, want %q", c.column, c.has, got, c.want)
		}
	}
}

func TestANewTableMayLackANewHeader(t *testing.T) {
	_, values := session(nil, outbox("s.t", "payload", "a"), "1", 10, nil)
	m, _ := session(values, outbox("s.new", "payload", "b", "header h?", "h"), "1", 20, nil)
	for column, want := range map[string]event.LSN{"h": 20, "b": 0} {
		was, until := m.Column(decode.Table{Schema: "s", Name: "new"}, decode.Relation{Schema: "s", Name: "new", Columns: []string{"a"}}, column)
		if was != "" || until != want {
			t.Errorf("%s: got %q until %s, want NULL until %s", column, was, until, want)
		}
	}
}

func refuses(m *Memory, oid uint32, name string) bool {
	g := &FormerSources{Memory: m, Passed: func(event.Position) bool { return false }, Warn: func(string, string) {}}
	r := decode.Relation{OID: oid, Schema: "elsewhere", Name: name}
	return g.Watches(r, false) && g.Row(r, event.Position{}) != nil
}

func TestTheMemoryIsBounded(t *testing.T) {
	cfg, all := outbox("t*.outbox", "id", "id"), map[uint32]string{}
	for oid := range uint32(kept + 500) {
		all[oid+1] = fmt.Sprintf("t%d.outbox", oid)
	}
	_, values := session(nil, cfg, "1", 10, all)
	_, values = session(values, cfg, "1", 20, map[uint32]string{9000: "t.outbox"})
	m, again := session(values, cfg, "1", 30, map[uint32]string{9000: "t.outbox"})
	if !refuses(m, 1, "x") || m.Changed() || !maps.EqualFunc(values, again, slices.Equal) {
		t.Error("tables that have left together are forgotten, or a restart has changed the memory")
	}
	m, _ = session(values, cfg, "1", 40, nil)
	if len(m.Tables) != kept+1 || refuses(m, 1, "x") || !refuses(m, 9000, "x") {
		t.Errorf("it has %d tables, want the newest %d", len(m.Tables), kept+1)
	}
	if m, _ = session(values, cfg, "another cluster", 40, nil); refuses(m, 9000, "x") {
		t.Error("an OID of another cluster counts")
	}
}

func FuzzLoad(f *testing.F) {
	f.Add([]byte(`{"version":1,"system_id":"1","periods":[{"tables":["s.old"],"uses":{"id":"id"}}],"prefixes":["p"],"tables":[{"oid":7,"names":["s.old"],"present":true}]}`))
	f.Add([]byte(`{"version":1,"tables":[null]}`))
	f.Add([]byte(`{"version":2}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		m, stored := session(state.Values{state.SourcesKey.Of("k"): value}, outbox("s.t", "id", "id"), "1", 10, map[uint32]string{8: "s.t"})
		refuses(m, 7, "x")
		if aside := len(stored) == 2; aside != (m.unreadable != nil) {
			t.Errorf("stored %q: a value that cannot be read must be kept, and no other", stored)
		}
		m.Load(stored)
		if m.unreadable != nil {
			t.Errorf("it cannot read its own value %s", m.unreadable)
		}
	})
}

func TestYearsOfEditsOfManyTablesFitIntoOneRecord(t *testing.T) {
	const edits = 20
	var m *Memory
	var values state.Values
	for edit := range edits {
		cfg := &Config{}
		names := map[uint32]string{}
		for oid := range uint32(3000) {
			names[oid] = fmt.Sprintf("tenant_%d.outbox", oid)
			cfg.Tables = append(cfg.Tables, outbox(names[oid], "payload", fmt.Sprint("c", edit)).Tables...)
		}
		m, values = session(values, cfg, "1", event.LSN(edit+1), names)
	}
	if got := len(state.SourcesKey.In(values, "k")); got > 1_000_000 {
		t.Errorf("got %d bytes, want at most 1 MB", got)
	}
	for _, want := range []string{"c17", "c18"} {
		row := decode.Relation{OID: 7, Schema: "tenant_7", Name: "outbox", Columns: []string{want}}
		if got, _ := m.Column(decode.Table{Schema: row.Schema, Name: row.Name}, row, "c19"); got != want {
			t.Errorf("got the former column %q, want %q", got, want)
		}
	}
}
