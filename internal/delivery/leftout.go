package delivery

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"slices"
	"sort"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
)

// MaxNamed is how many rows a LeftOutRows knows by their content, so that it fits into one record.
const MaxNamed = 20_000

// LeftOutRows lists the rows that `walferry init` or `walferry switch-to-wal` has left out. Their content identifies them after an UPDATE, a rewrite or a move of
// the table. If there are too many, only their transactions do. The condition itself is not stored: no stored text is run as SQL.
//
// A nil *LeftOutRows has no rows.
type LeftOutRows struct {
	Version  int        `json:"version"`
	SystemID string     `json:"system_id"`
	Rows     int64      `json:"rows"`
	Settled  bool       `json:"settled,omitempty"` // a person has said that the rows may be deleted
	Polled   bool       `json:"polled,omitempty"`  // they are the rows that polling has left alone
	Tables   []*omitted `json:"tables"`

	ended uint64 // all transactions below it had ended when the rows were read
}

// omitted are the rows of one table or partition.
type omitted struct {
	Table string `json:"table"`
	OID   uint32 `json:"oid"`
	Names []byte `json:"names,omitempty"` // sorted hashes of id and payload, nameBytes each
	IDs   []byte `json:"ids,omitempty"`   // the same for the id alone; releases up to 5ef01bc9 store none
	XIDs  ranges `json:"xids,omitempty"`

	names, ids []uint64
	recent     ranges // must stay exact: between them are transactions that the slot sends
}

const nameBytes = 8

func nameOf(row RowHeader) []byte {
	sum := digest(row.ID, plain(row.Payload))
	return sum[:nameBytes]
}

func idOf(row RowHeader) []byte {
	sum := digest(row.ID)
	return sum[:nameBytes]
}

// appendSorted appends hashes in their stored form.
func appendSorted(stored []byte, hashes []uint64) []byte {
	slices.Sort(hashes)
	for _, hash := range hashes {
		stored = binary.BigEndian.AppendUint64(stored, hash)
	}
	return stored
}

func hasHash(stored, hash []byte) bool {
	_, found := sort.Find(len(stored)/nameBytes, func(i int) int { return bytes.Compare(hash, stored[i*nameBytes:][:nameBytes]) })
	return found
}

// NewLeftOutRows returns a LeftOutRows for that many rows of a snapshot. Call Add for each, and then Values.
func NewLeftOutRows(systemID, snapshot string, rows int64) *LeftOutRows {
	return &LeftOutRows{Version: version, SystemID: systemID, Rows: rows, ended: oldest(snapshot)}
}

// Add notes a row that is left out.
func (m *LeftOutRows) Add(row *table.Row) {
	i := slices.IndexFunc(m.Tables, func(t *omitted) bool { return t.OID == row.TableOID })
	if i < 0 {
		i, m.Tables = len(m.Tables), append(m.Tables, &omitted{Table: row.Table(), OID: row.TableOID})
	}
	switch t := m.Tables[i]; {
	case m.ByContent() && !row.Unsent:
		t.names = append(t.names, binary.BigEndian.Uint64(nameOf(headerOf(row))))
		t.ids = append(t.ids, binary.BigEndian.Uint64(idOf(headerOf(row))))
	case row.XID >= m.ended:
		t.recent.set(row.XID, row.XID+1, true)
	case !t.XIDs.has(row.XID):
		t.XIDs.set(row.XID, row.XID+1, true)
		t.XIDs.coarsen(min(256, maxRanges/len(m.Tables)+1))
	}
}

// AddOlder notes that the rows of all transactions below one are left out of a table or partition.
func (m *LeftOutRows) AddOlder(name string, relation uint32, xid uint64) {
	m.Tables = append(m.Tables, &omitted{Table: name, OID: relation, XIDs: ranges{0, xid}})
}

// ByContent reports whether the rows are known by their content.
func (m *LeftOutRows) ByContent() bool { return m.Rows <= MaxNamed }

// seal brings the rows of Add into their stored form.
func (m *LeftOutRows) seal() {
	for _, t := range m.Tables {
		t.Names = appendSorted(t.Names, t.names)
		t.IDs = appendSorted(t.IDs, t.ids)
		t.XIDs.setAll(t.recent, true)
		t.names = nil
		t.ids = nil
		t.recent = nil
	}
}

// Values returns what is to be stored. Without rows, it removes an earlier LeftOutRows.
func (m *LeftOutRows) Values(db database.DB) state.Values {
	var value []byte
	m.seal()
	if m.Rows > 0 {
		value, _ = json.Marshal(m) // marshaling strings and numbers cannot fail
	}
	return state.Values{state.LeftOutKey.Of(db.CheckpointKey()): value}
}

// LeftOutRows returns what a backfill has left out, or nil.
func (s *Streak) LeftOutRows() (*LeftOutRows, error) {
	if s.leftOutRows == nil {
		return nil, nil
	}
	m := &LeftOutRows{}
	if json.Unmarshal(s.leftOutRows, m) != nil || m.Version != version || slices.Contains(m.Tables, nil) {
		return nil, hint.Errorf("find out who wrote it. If the rows are deleted, delete the value too",
			"the stored value %s cannot be read, so it is not known which rows `walferry init` has left out", state.LeftOutKey.Of(s.key))
	}
	return m, nil
}

// has reports whether a row of the cluster with that system identifier is left out.
func (m *LeftOutRows) has(row RowHeader, systemID string) bool {
	if m == nil {
		return false
	}
	// The stored name may be made of more or less of the payload. A later row with the same id is no loss, as long as it is kept.
	if row.TooLarge && m.Holds() && m.hasID(row, systemID) {
		return true
	}
	of, name := row.Table, nameOf(row)
	return slices.ContainsFunc(m.Tables, func(t *omitted) bool {
		same := t.OID == row.Relation && m.SystemID == systemID
		if same && t.XIDs.has(row.XID) {
			return true
		}
		return (same || t.Table == of) && hasHash(t.Names, name)
	})
}

// hasID reports whether a left-out row had the id of a row. That may be the same row with another payload, or a later one.
func (m *LeftOutRows) hasID(row RowHeader, systemID string) bool {
	id := idOf(row)
	return slices.ContainsFunc(m.Tables, func(t *omitted) bool {
		same := t.OID == row.Relation && m.SystemID == systemID
		return (same || t.Table == row.Table) && hasHash(t.IDs, id)
	})
}

// byID reports whether each row is known by its id, so that an UPDATE does not hide it.
func (m *LeftOutRows) byID() bool {
	return m.ByContent() && !slices.ContainsFunc(m.Tables, func(t *omitted) bool { return len(t.IDs) != len(t.Names) })
}

// Holds reports whether there are left-out rows that nobody has released. A wrong condition must not cost events.
func (m *LeftOutRows) Holds() bool { return m != nil && !m.Settled }

// CheckSettled returns an error that describes the rows that m holds, or nil.
func (m *LeftOutRows) CheckSettled() error {
	switch {
	case !m.Holds():
		return nil
	case m.Polled:
		return hint.Errorf("if consumers have them, or do not need them: `walferry settle --assume-delivered`. If not, first insert copies of them",
			"some rows were neither pending nor sent when polling ended, and nothing proves that they were delivered")
	case !m.ByContent():
		return hint.Errorf(HowToRelease, "`walferry init` has left out the older rows, or many of them, and nothing proves that they were delivered")
	}
	return hint.Errorf(HowToRelease, "`walferry init` has left out %d row{|s}, and nothing proves that {it was|they were} delivered", m.Rows)
}

// HowToRelease says what a person can do about rows that are left out.
const HowToRelease = "if consumers have them, or do not need them: `walferry settle --assume-delivered`. If not, first `walferry replay --from-table --in-place`"

// SettleLeftOutRows records a person's word that the rows that a backfill has left out may be deleted.
func (s *Streak) SettleLeftOutRows(ctx context.Context, db database.DB) error {
	m, err := s.LeftOutRows()
	if m == nil || m.Settled {
		return err
	}
	m.Settled = true
	key := state.LeftOutKey.Of(db.CheckpointKey())
	return state.Put(ctx, db.Store, key, m.Values(db)[key])
}
