package history

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/replication"
)

// listed is a table in the publication.
type listed struct {
	oid       uint32
	name, row string
}

func publicationOf(tables ...listed) *replication.Publication {
	p := &replication.Publication{Names: map[uint32]string{}, Membership: replication.Membership{}}
	for _, t := range tables {
		p.Names[t.oid] = t.name
		p.Membership[t.name] = t.row
	}
	return p
}

// afterTenants returns the memory of a session with this entry, after one with ta and tb under a pattern. Only the checkpoint says how they
// were published, as after an upgrade.
func afterTenants(entry string) *Memory {
	p := publicationOf(listed{1, "ta.outbox", "11/1"}, listed{2, "tb.outbox", "12/1"})
	_, values := session(nil, outbox("t*.outbox", "id", "id"), "1", 10, p.Names)
	values["k"], _ = json.Marshal(checkpoint.Checkpoint{Version: 1, SystemID: "1", Timeline: 1, Pos: 10, Membership: p.Membership})
	m := New(outbox(entry, "id", "id"), "k")
	m.Load(values)
	return m
}

func TestWhichTablesAreNew(t *testing.T) {
	p := publicationOf(listed{3, "ta.outbox", "13/2"}, listed{2, "trenamed.outbox", "12/1"}, listed{4, "tc.outbox", "14/2"}, listed{5, "wider.outbox", "15/2"})
	if got, want := fmt.Sprint(afterTenants("*.outbox").NewTables(p)), "map[3:ta.outbox 4:tc.outbox 5:wider.outbox]"; got != want {
		t.Errorf("got the new tables %s, want %s", got, want)
	}
}

// The memory may have forgotten the table of a former entry, whose rows were sent.
func TestATableThatReturnsUnderAPatternIsNotNew(t *testing.T) {
	_, values := session(nil, outbox("former.outbox", "id", "id"), "1", 10, nil)
	_, values = session(values, outbox("t*.outbox", "id", "id"), "1", 20, nil)
	m := New(outbox("*.outbox", "id", "id"), "k")
	m.Load(values)

	p := publicationOf(listed{1, "former.outbox", "11/1"}, listed{2, "wider.outbox", "12/1"})
	if got, want := fmt.Sprint(m.NewTables(p)), "map[2:wider.outbox]"; got != want {
		t.Errorf("got the new tables %s, want %s", got, want)
	}
}

func TestWhichTablesAreReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		entry string
		now   listed
		want  string
	}{
		"created again":        {"t*.outbox", listed{3, "ta.outbox", "13/2"}, "[{ta.outbox 3 1 false false}]"},
		"renamed":              {"t*.outbox", listed{2, "ta.outbox", "12/1"}, "[{ta.outbox 2 1 true false}]"},
		"put back":             {"t*.outbox", listed{1, "ta.outbox", "13/2"}, "[]"},
		"renamed and put back": {"t*.outbox", listed{2, "ta.outbox", "13/2"}, "[]"},
		"named by the file":    {"ta.outbox", listed{3, "ta.outbox", "13/2"}, "[]"},
	} {
		m := afterTenants(c.entry)
		p := publicationOf(c.now)
		if got := fmt.Sprint(m.Replacements(m.stored.Membership, p)); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// A store that writes one key at a time may have such a memory after a crash.
func TestAMemoryMayBeAheadOfItsCheckpoint(t *testing.T) {
	m := afterTenants("t*.outbox")
	p := publicationOf(listed{3, "ta.outbox", "13/2"})
	m.See(p)
	if got := m.Replacements(m.stored.Membership, p); len(got) != 1 || got[0].Former != 1 {
		t.Errorf("got %v, want the replacement of table 1", got)
	}
}

func TestTenantsThatNoCheckFindsAreBounded(t *testing.T) {
	m := afterTenants("t*.outbox")
	for oid := range uint32(kept + 10) {
		m.note(100+oid, "tx.outbox")
	}
	if got := len(m.Names()); got != kept+2 || m.byOID[1] == nil {
		t.Errorf("got %d tables, want the present two and %d others", got, kept)
	}
}
