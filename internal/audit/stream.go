package audit

import (
	"crypto/rand"
	"slices"
	"sync"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Stream keeps the totals of the rows that a slot sends, for the writer of its checkpoint. It is safe for concurrent
// use. A nil *Stream counts nothing.
type Stream struct {
	key     string   // of the checkpoint
	sources []*Table // by decode.Event.Source

	// mu guards the fields below.
	mu sync.Mutex
	// record has the totals without the rows in recent.
	record
	// recent has the rows that were counted since the complete record was last encoded. They are stored as a second,
	// smaller value.
	recent map[Key]*Totals
	// names has the schema.table of the tables of the last call of Follow, by OID.
	names map[uint32]string
	// unnamed has the totals that had no name at the last call of EndDropped.
	unnamed []Key
	// suspended has the OIDs of the tables that get no totals.
	suspended []uint32
	// inflight has the rows that were sent and are not counted yet, in the order of the WAL.
	inflight []inflightRow

	// layout and layoutKey cache the table of the last event.
	layout    *decode.Layout
	layoutKey Key

	// values are the encoded forms that Beside returns.
	values state.Values
	// counted is true if rows were counted since values was encoded.
	counted bool
	// needsFullWrite is true after any other change, which the value of the recent rows cannot express.
	needsFullWrite bool
	// recentBytes is the size of all values of recent rows since the complete record was encoded.
	recentBytes int
}

type inflightRow struct {
	Row
	table Key
	at    position
}

// NewStream returns a Stream without totals. sources has the configured tables and patterns, and key is that of the
// checkpoint.
func NewStream(sources []*Table, key string) *Stream {
	s := &Stream{key: key, sources: sources, recent: map[Key]*Totals{}, needsFullWrite: true}
	s.record = record{Version: version, ID: rand.Text()[:13], tables: map[Key]*Totals{}}
	return s
}

// Resume continues the totals among the stored values, if they belong to their checkpoint and hold on the server.
func (s *Stream) Resume(values state.Values, server checkpoint.ServerState) {
	if s == nil {
		return
	}
	r, c, err := load(values, s.key)
	if r == nil || err != nil {
		return
	}
	shared, err := c.CommonHistory(server)
	if err != nil || r.Last.Commit >= min(shared, server.WALEnd) { // later rows could have the positions of counted ones
		return
	}
	s.record = *r
	s.needsFullWrite = false
	s.endReplaced(c.Membership, server.Membership)
	if c.Timeline != server.Timelines.Current() { // a failover may have brought back rows that prune has subtracted
		s.NoteUncounted()
	}
}

// Send calls send, which hands ev or its dead letter to the sink. If that succeeds, the row is counted once it is
// acknowledged. Only one goroutine may call it.
func (s *Stream) Send(ev *decode.Event, send func() error) error {
	if ev.Layout.Table == "" { // a logical message has no row
		return send()
	}
	source := s.sources[ev.Source]
	row := inflightRow{Row: source.Row(ev), at: position{Commit: ev.Position.CommitLSN, Index: ev.Position.Index}}
	if err := send(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if ev.Layout != s.layout {
		s.layout = ev.Layout
		s.layoutKey = s.keyOf(ev.Layout, source)
	}
	row.table = s.layoutKey
	s.inflight = append(s.inflight, row)
	return nil
}

// Acknowledge counts the rows that p covers, and returns how many are still in flight.
func (s *Stream) Acknowledge(p replication.Progress) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	done := 0
	limit := periodsEach(len(s.tables))
	for _, row := range s.inflight {
		if !p.Covers(row.at.Commit, row.at.Index) {
			break
		}
		done++
		if !s.Last.before(row.at) || s.tables[row.table] == nil { // stored totals may be ahead of their checkpoint
			continue
		}
		recent := s.recent[row.table]
		if recent == nil {
			recent = &Totals{}
			s.recent[row.table] = recent
		}
		recent.Add(row.Row, limit)
		s.Last = row.at
		s.counted = true
	}
	s.inflight = slices.Delete(s.inflight, 0, done)
	return len(s.inflight)
}

// Recovered adds the rows that a recovery has published. It has looked at other rows too, of which the bridge may have
// sent some after its checkpoint. If all is true, it has looked at every row instead, and the totals are new.
func (s *Stream) Recovered(f *Findings, all bool) {
	s.edit(func(key Key, t *Totals) {
		found := f.of(key)
		rows := found.published
		if all {
			rows = found.seen
		} else if n := len(found.seen); n > 0 {
			t.NoteUncounted(found.seen[0].With(found.seen[n-1].Span))
		}
		for _, p := range rows {
			t.periods.add(p)
		}
	})
}

// NoteUncounted is Totals.NoteUncounted for all tables and ages.
func (s *Stream) NoteUncounted() {
	s.edit(func(_ Key, t *Totals) { t.NoteUncounted(Always()) })
}

// Withdraw forgets all that was counted, because the broker has lost some of it.
func (s *Stream) Withdraw() {
	s.edit(func(key Key, t *Totals) {
		t.Withdraw()
		delete(s.recent, key)
	})
}

func (s *Stream) edit(change func(Key, *Totals)) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, t := range s.tables {
		change(key, t)
	}
	s.needsFullWrite = true
}

// Changed reports whether the totals must be written even if the bridge makes no progress.
func (s *Stream) Changed() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.needsFullWrite
}
