package audit

import (
	"encoding/json"
	"strconv"
	"strings"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
)

// record is the stored form of a Stream, and of its recent rows. Checkpoint.Totals has its ID and Serial.
type record struct {
	Version int `json:"version"`
	// ID is random, and changes when a Stream begins without stored totals.
	ID string `json:"id"`
	// Serial grows with each encoded change. A record with a lower Serial than its checkpoint names lacks rows.
	Serial int64 `json:"serial"`
	// Extends is stored only with recent rows. It is the Serial of the complete record to which they must be added.
	Extends int64 `json:"extends,omitempty"`
	// Last is the position of the last counted row. An event up to Last that is sent again is not counted again.
	Last position `json:"last"`
	// Encoded is the binary form of tables. It is nil except while the record is encoded or parsed.
	Encoded []byte `json:"tables"`

	tables map[Key]*Totals
}

type position struct {
	Commit event.LSN `json:"commit_lsn"`
	Index  uint64    `json:"index"`
}

func (p position) before(o position) bool {
	if p.Commit != o.Commit {
		return p.Commit < o.Commit
	}
	return p.Index < o.Index
}

func (r record) encode(tables map[Key]*Totals) []byte {
	r.Encoded = encodeTables(tables)
	value, _ := json.Marshal(r) // marshaling strings and numbers cannot fail
	return value
}

func parseRecord(value []byte) (r record, err error) {
	if json.Unmarshal(value, &r) != nil || r.Version != version {
		return r, errMalformed
	}
	r.tables, err = parseTables(r.Encoded)
	r.Encoded = nil
	return r, err
}

func (r *record) add(recent map[Key]*Totals) {
	for key, t := range r.tables {
		if more := recent[key]; more != nil {
			for _, p := range more.periods {
				t.periods.add(p)
			}
		}
	}
}

// ErrIncomplete reports stored totals that lack rows which their checkpoint covers. A store that is read during a write
// may look like that.
var ErrIncomplete = &hint.Error{
	Reason: "the stored totals of the audit are missing, malformed or older than their checkpoint",
	Hint:   "restart `walferry run`, which then begins new ones",
}

// load returns the totals of the stored checkpoint, or nil if its writer has kept none.
func load(values state.Values, key string) (*record, *checkpoint.Checkpoint, error) {
	c, err := checkpoint.Parse(values[key])
	if err != nil || c.Totals == "" {
		return nil, nil, err
	}
	id, number, _ := strings.Cut(c.Totals, "/")
	r, err := parseRecord(state.TotalsKey.In(values, key))
	if err != nil || r.ID != id {
		return nil, nil, ErrIncomplete
	}
	recent, err := parseRecord(state.RecentTotalsKey.In(values, key))
	if err == nil && recent.ID == id && recent.Extends == r.Serial {
		r.add(recent.tables)
		r.Serial = recent.Serial
		r.Last = recent.Last
	}
	if serial, err := strconv.ParseInt(number, 10, 64); err != nil || r.Serial < serial {
		return nil, nil, ErrIncomplete
	}
	return &r, c, nil
}

// StoredCounts returns what a Stream has stored. key is that of the checkpoint.
func StoredCounts(values state.Values, key string) (Counts, error) {
	r, _, err := load(values, key)
	if r == nil {
		return Counts{}, err
	}
	return Counts{Totals: r.tables}, nil
}
