package delivery

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"slices"
	"sort"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// MaxNamed is the highest number of left-out rows that are listed by their content. The list must fit into one record.
const MaxNamed = 20_000

// LeftOutRows lists the rows that `walferry init` or `walferry switch-to-wal` has deliberately not published. They are
// kept until a person settles them.
//
// Up to MaxNamed rows are listed by hashes, which still identify them after an UPDATE, a rewrite or a move of the
// table. More rows are listed only by their transactions. The user's condition is not stored, so that no stored text is
// ever run as SQL.
//
// A nil *LeftOutRows has no rows.
type LeftOutRows struct {
	Version int `json:"version"`
	// SystemID identifies the cluster in which the OIDs and transaction IDs of Tables are valid.
	SystemID string `json:"system_id"`
	// Rows is the number of rows as given to NewLeftOutRows. It decides how they are listed: see ByContent.
	Rows int64 `json:"rows"`
	// Settled is true if the rows may be deleted. They stay listed, so that no repair publishes them.
	Settled bool `json:"settled,omitempty"`
	// Polled is true if these are the rows that polling had left alone when the source was switched.
	Polled bool `json:"polled,omitempty"`
	// Tables has an entry for each table or partition with left-out rows. No entry is nil.
	Tables []*leftOutPart `json:"tables"`

	// ended is the xmin of the snapshot in which the rows are read. Only Add needs it.
	ended uint64
	// otherStatus counts the rows of another status that Add has got.
	otherStatus int64
}

// leftOutPart lists the left-out rows of one table or partition.
type leftOutPart struct {
	// Table is schema.table of the outbox table. It finds the hashes if the OID has changed.
	Table string `json:"table"`
	// OID identifies the table or partition that stored the rows.
	OID uint32 `json:"oid"`
	// Contents has the contentHash of each row, sorted and concatenated.
	Contents []byte `json:"names,omitempty"`
	// IDs has the idHash of each row in the same form. Releases up to 0.4.0 store none.
	IDs []byte `json:"ids,omitempty"`
	// XIDs has the transactions of the rows that have no hash. Its ranges may have been joined to limit their number.
	XIDs ranges `json:"xids,omitempty"`

	// OtherStatus has the idHash of the rows whose status was neither pending nor sent when polling
	// ended, in the form of IDs. All parts together have at most MaxNamed. Releases up to 0.11.0 store none.
	OtherStatus []byte `json:"other_status,omitempty"`

	// contents, ids and otherStatus collect the hashes until seal moves them to the stored fields.
	contents, ids, otherStatus []uint64
	// recent collects the transactions from LeftOutRows.ended on, until seal moves them to XIDs. Its ranges are never
	// joined, because the slot may send the transactions between them.
	recent ranges
}

const hashBytes = 8

func contentHash(row RowHeader) []byte {
	sum := DigestOf(row.ID, canonicalPayload(row.Payload))
	return sum[:hashBytes]
}

func idHash(row RowHeader) []byte {
	sum := DigestOf(row.ID)
	return sum[:hashBytes]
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
	_, found := sort.Find(len(stored)/hashBytes, func(i int) int { return bytes.Compare(hash, stored[i*hashBytes:][:hashBytes]) })
	return found
}

// NewLeftOutRows returns an empty list for that many rows of a snapshot. Call Add for each, and then Values.
func NewLeftOutRows(systemID, snapshot string, rows int64) *LeftOutRows {
	return &LeftOutRows{Version: version, SystemID: systemID, Rows: rows, ended: xminOf(snapshot)}
}

// Add notes a row that is left out.
func (l *LeftOutRows) Add(row *table.Row) {
	i := slices.IndexFunc(l.Tables, func(t *leftOutPart) bool { return t.OID == row.TableOID })
	if i < 0 {
		i = len(l.Tables)
		l.Tables = append(l.Tables, &leftOutPart{Table: row.Table(), OID: row.TableOID})
	}
	t := l.Tables[i]

	if row.Class == table.ClassOther && !row.Unsent {
		l.otherStatus++
		if l.otherStatus <= MaxNamed {
			t.otherStatus = append(t.otherStatus, binary.BigEndian.Uint64(idHash(headerOf(row))))
		}
	}

	switch {
	case l.ByContent() && !row.Unsent:
		t.contents = append(t.contents, binary.BigEndian.Uint64(contentHash(headerOf(row))))
		t.ids = append(t.ids, binary.BigEndian.Uint64(idHash(headerOf(row))))
	case row.XID >= l.ended:
		t.recent.set(row.XID, row.XID+1, true)
	case !t.XIDs.has(row.XID):
		t.XIDs.set(row.XID, row.XID+1, true)
		t.XIDs.coarsen(min(256, maxRanges/len(l.Tables)+1))
	}
}

// OtherStatusBeyondLimit returns how many rows of another status Add has listed like those of an
// earlier relay, because there were more than MaxNamed.
func (l *LeftOutRows) OtherStatusBeyondLimit() int64 { return max(0, l.otherStatus-MaxNamed) }

// AddOlder notes that the rows of all transactions below one are left out of a table or partition.
func (l *LeftOutRows) AddOlder(name string, relation uint32, xid uint64) {
	l.Tables = append(l.Tables, &leftOutPart{Table: name, OID: relation, XIDs: ranges{0, xid}})
}

// ByContent reports whether the rows are known by their content.
func (l *LeftOutRows) ByContent() bool { return l.Rows <= MaxNamed }

// seal brings the rows of Add into their stored form.
func (l *LeftOutRows) seal() {
	for _, t := range l.Tables {
		t.Contents = appendSorted(t.Contents, t.contents)
		t.IDs = appendSorted(t.IDs, t.ids)
		t.OtherStatus = appendSorted(t.OtherStatus, t.otherStatus)
		t.XIDs.setAll(t.recent, true)
		t.contents = nil
		t.ids = nil
		t.otherStatus = nil
		t.recent = nil
	}
}

// Values returns what is to be stored. Without rows, it removes an earlier list.
func (l *LeftOutRows) Values(db database.DB) state.Values {
	var value []byte
	l.seal()
	if l.Rows > 0 {
		value, _ = json.Marshal(l) // marshaling strings and numbers cannot fail
	}
	return state.Values{state.LeftOutKey.Of(db.CheckpointKey()): value}
}

// has reports whether a row of the cluster with that system identifier is left out.
func (l *LeftOutRows) has(row RowHeader, systemID string) bool {
	if l == nil {
		return false
	}
	// The stored hash of a large row may cover more or less of the payload than was read now, so only the id is
	// compared. That may match a later row too, which is safe only while matching rows are kept.
	if row.TooLarge && l.Holds() && l.hasID(row, systemID) {
		return true
	}
	if l.hasXID(row.Relation, row.XID, systemID) {
		return true
	}
	content := contentHash(row)
	return slices.ContainsFunc(l.Tables, func(t *leftOutPart) bool {
		samePart := t.OID == row.Relation && l.SystemID == systemID
		return (samePart || t.Table == row.Table) && hasHash(t.Contents, content)
	})
}

// hasXID reports whether the rows of a transaction in a table or partition are listed by that transaction.
func (l *LeftOutRows) hasXID(relation uint32, xid uint64, systemID string) bool {
	if l == nil || l.SystemID != systemID {
		return false
	}
	return slices.ContainsFunc(l.Tables, func(t *leftOutPart) bool { return t.OID == relation && t.XIDs.has(xid) })
}

// hasID reports whether a left-out row had the id of a row. That may be the same row with another payload, or a later
// one.
func (l *LeftOutRows) hasID(row RowHeader, systemID string) bool {
	id := idHash(row)
	return slices.ContainsFunc(l.Tables, func(t *leftOutPart) bool {
		samePart := t.OID == row.Relation && l.SystemID == systemID
		return (samePart || t.Table == row.Table) && hasHash(t.IDs, id)
	})
}

// hadOtherStatus reports whether a row is left out because of its status when polling ended. The id
// alone does not tell, because a later event may have it too.
func (l *LeftOutRows) hadOtherStatus(row RowHeader, systemID string) bool {
	if l == nil || !l.Polled {
		return false
	}

	id := idHash(row)
	listsID := func(t *leftOutPart) bool {
		samePart := t.OID == row.Relation && l.SystemID == systemID
		return (samePart || t.Table == row.Table) && hasHash(t.OtherStatus, id)
	}
	return slices.ContainsFunc(l.Tables, listsID) && l.has(row, systemID)
}

// byID reports whether each row is known by its id, so that an UPDATE does not hide it.
func (l *LeftOutRows) byID() bool {
	lacksIDs := func(t *leftOutPart) bool { return len(t.IDs) != len(t.Contents) }
	return l.ByContent() && !slices.ContainsFunc(l.Tables, lacksIDs)
}

// Holds reports whether there are left-out rows that must be kept. They stay until they are settled, so that a mistake
// in the user's condition loses no event.
func (l *LeftOutRows) Holds() bool { return l != nil && !l.Settled }

// CheckSettled returns an error that describes the rows that l holds, or nil.
func (l *LeftOutRows) CheckSettled() error {
	switch {
	case !l.Holds():
		return nil
	case l.Polled:
		return hint.Errorf(l.Advice(),
			"some rows were neither pending nor sent when polling ended, and nothing proves that they were delivered")
	case !l.ByContent():
		return hint.Errorf(HowToRelease, "`walferry init` has left out the older rows, or many of them, and nothing proves that they were delivered")
	}
	return hint.Errorf(HowToRelease, "`walferry init` has left out %d row{|s}, and nothing proves that {it was|they were} delivered", l.Rows)
}

// HowToRelease says what a person can do about rows that are left out.
const HowToRelease = "if consumers may lack them, `walferry replay --from-table --in-place` publishes them. " + thenSettle

// Advice is HowToRelease, unless a replay may leave the rows of l out for their status.
func (l *LeftOutRows) Advice() string {
	if l != nil && l.Polled {
		return "if consumers may lack them, insert copies of them. " + thenSettle
	}
	return HowToRelease
}

const thenSettle = "Once consumers have them, or if they do not need them: `walferry settle --assume-delivered`"
