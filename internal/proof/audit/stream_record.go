package audit

import (
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
)

// record is the stored form of a Stream, and of its recent rows. Checkpoint.Totals has its ID and Serial.
type record struct {
	Version int    `json:"version"`
	ID      string `json:"id"`
	Serial  int64  `json:"serial"`            // grows with each change
	Extends int64  `json:"extends,omitempty"` // only for recent rows: the Serial of the complete record
	// Last is the last row that is counted.
	Last    position `json:"last"`
	Encoded []byte   `json:"tables"`

	tables map[Key]*Totals
}

type position struct {
	Commit event.LSN `json:"commit_lsn"`
	Index  uint64    `json:"index"`
}

func (p position) before(o position) bool {
	return p.Commit < o.Commit || p.Commit == o.Commit && p.Index < o.Index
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

// ErrIncomplete reports stored totals that lack rows which their checkpoint covers. A store that is read during a write may look like that.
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
		r.Serial, r.Last = recent.Serial, recent.Last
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

// Beside returns a checkpoint.Keeper.Beside that adds the totals to the values of another one.
func (s *Stream) Beside(other func(*checkpoint.Checkpoint) state.Values) func(*checkpoint.Checkpoint) state.Values {
	if s == nil {
		return other
	}
	return func(c *checkpoint.Checkpoint) state.Values {
		values := state.Values{}
		maps.Copy(values, other(c))
		s.Acknowledge(c.Progress())
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.counted || s.reshaped {
			s.encodeChanges()
		}
		c.Totals = fmt.Sprintf("%s/%d", s.ID, s.Serial)
		maps.Copy(values, s.values)
		return values
	}
}

// encodeChanges brings s.values up to date. It encodes only the recent rows, until these have cost as many bytes as the complete value.
func (s *Stream) encodeChanges() {
	s.Serial++
	if !s.reshaped && s.spent < len(state.TotalsKey.In(s.values, s.key)) {
		value := s.encode(s.recent)
		s.values[state.RecentTotalsKey.Of(s.key)] = value
		s.spent, s.counted = s.spent+len(value), false
		return
	}
	s.add(s.recent)
	clear(s.recent)
	shrinkAll(s.tables)
	s.Extends = 0
	s.values = state.Values{state.TotalsKey.Of(s.key): s.encode(s.tables)}
	s.Extends, s.spent, s.counted, s.reshaped = s.Serial, 0, false, false
}
