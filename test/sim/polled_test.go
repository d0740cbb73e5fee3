package sim

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// verdicts is what a table knows of the delivery of its rows. It judges each step when it happens:
//
//	no phantom   a message is a committed row, byte for byte, which no crash can take back
//	order        the first deliveries of a key are in the order of its commits, and so are those of one session
//	progress     a stored snapshot or a mark covers only rows that the broker has, or that are dead letters
//	duplicates   a session publishes a row once, and none that is covered. An orderly stop covers all that it has published
//	lease        only the last process that has taken the lease publishes
//	letters      only a row that is too large becomes a dead letter, and with park_keys the later ones of its key
//	no loss      after the last fault all rows are covered, although a transaction is still open
type verdicts struct {
	byID     map[string]*row
	newest   map[string]*row // by key
	holder   *process
	sessions map[*process]*pollSession // the latest of each
	progress struct {
		Done, Next string
		After      int64
	}
	transactions, records, duplicates int
}

// fate is what has become of a row.
type fate struct {
	before   *row // of its key
	tooLarge bool
	parked   bool // it follows a row that is too large, with park_keys
	lettered bool
	skipped  bool // a mark has found it locked
}

func (r *row) accounted() bool { return r.delivered || r.lettered }

// pollSession implements receiver.
type pollSession struct {
	table     *table
	process   *process
	published map[*row]bool
	stored    map[string]*row // the last of each key
}

func (t *table) receiver(p *process) receiver {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sessions[p] = &pollSession{t, p, map[*row]bool{}, map[string]*row{}}
	return t.sessions[p]
}

func (s *pollSession) publishes(id string) {
	t, w := s.table, s.table.world
	t.mu.Lock()
	defer t.mu.Unlock()
	t.flush(time.Now().Add(-walWriterDelay))
	r := t.byID[id]
	switch {
	case r == nil:
		w.violate("phantom: event %s is published, which is not committed", id)
		return
	case !r.flushed:
		w.violate("phantom: event %s is published, and a crash could take it back", id)
	case t.holder != s.process:
		w.violate("lease: process %d publishes event %s, and process %d has the lease", s.process.n, id, t.holder.n)
	case s.published[r]:
		w.violate("duplicates: a session of process %d publishes event %s twice", s.process.n, id)
	case t.covers(r):
		w.violate("duplicates: event %s is published, although the progress covers it", id)
	}
	s.published[r] = true
}

func (s *pollSession) stores(topic string, m *kmsg.Record, repeated bool) {
	t, w := s.table, s.table.world
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.byID[header(m, "id")]
	if r == nil {
		w.violate("phantom: the broker has got event %q, which is not committed", header(m, "id"))
		return
	}
	switch last := s.stored[r.key]; {
	case topic != r.topic || string(m.Key) != r.key || string(m.Value) != r.value:
		w.violate("altered: %s got event %s as %q: %q, want %q: %q in %s", topic, r.id, m.Key, m.Value, r.key, r.value, r.topic)
	case r.parked:
		w.violate("order: event %s is stored, although an earlier one of its key is a dead letter", r.id)
	case r.before != nil && !r.before.accounted():
		w.violate("order: event %s is stored before event %s", r.id, r.before.id)
	case last != nil && last.seq >= r.seq && !(repeated && last == r):
		w.violate("order: a session of process %d stores event %s after event %s", s.process.n, r.id, last.id)
	}
	t.records++
	if r.delivered {
		t.duplicates++
	}
	s.stored[r.key], r.delivered = r, true
}

// letter judges a dead letter that is stored.
func (t *table) letter(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.world.struck(&deadLetter)
	r := t.byID[id]
	switch {
	case r == nil:
		t.world.violate("phantom: event %s is a dead letter, and is not committed", id)
		return
	case r.delivered && r.skipped: // it was read again after the letter of its key, because it could not be marked
	case !r.tooLarge && !r.parked:
		t.world.violate("letters: event %s is a dead letter without a reason", id)
	}
	r.lettered = true
}

// orderly judges a process that was stopped in order.
func (t *table) orderly(p *process) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for r := range t.sessions[p].published {
		if !t.covers(r) && !r.skipped {
			t.world.violate("duplicates: process %d stopped in order, and the progress does not cover event %s", p.n, r.id)
		}
	}
}

// stored returns how many records the broker has stored.
func (t *table) stored() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.records
}

// uncovered returns a committed row that the progress does not cover, or nil.
func (t *table) uncovered() *row {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.judgeProgress()
	if i := slices.IndexFunc(t.rows, func(r *row) bool { return !t.covers(r) }); i >= 0 {
		return t.rows[i]
	}
	return nil
}

// The following methods need t.mu.

func (t *table) committedRow(r *row) {
	r.before, r.tooLarge = t.newest[r.key], len(r.value) >= tooLarge
	r.parked = t.world.profile.polling.parks && r.before != nil && (r.before.tooLarge || r.before.parked)
	t.byID[r.id], t.newest[r.key] = r, r
}

// lostRow forgets the newest row, which a crash has taken back.
func (t *table) lostRow(r *row) {
	delete(t.byID, r.id)
	t.newest[r.key] = r.before
}

// taken notes that a process has taken the lease.
func (t *table) taken(p *process) {
	w := t.world
	w.mu.Lock()
	defer w.mu.Unlock()
	if t.holder != nil && t.holder != p && t.holder.freezing != nil {
		w.strikes[&leaseTakenOver]++
	}
	t.holder, p.breaks = p, w.breaks
	w.tracef("process %d has taken the lease", p.n)
}

// covers reports whether the progress says that a row is delivered.
func (t *table) covers(r *row) bool {
	p := &t.progress
	return r.marked || t.parseSnapshot(p.Done).sees(r.xid) || t.parseSnapshot(p.Next).sees(r.xid) && r.seq <= p.After
}

// judgeProgress judges what a write has stored.
func (t *table) judgeProgress() {
	var places map[string]json.RawMessage
	t.progress = verdicts{}.progress
	err := json.Unmarshal([]byte(t.record["progress"].(string)), &places)
	if place := places["public.outbox"]; place != nil {
		err = json.Unmarshal(place, &t.progress)
	}
	if err != nil {
		t.world.violate("progress: %v", err)
	}
	for _, r := range t.rows {
		if !r.accounted() && t.covers(r) {
			t.world.violate("loss: event %s (transaction %d, number %d, marked: %t) is not delivered, and the progress is %+v", r.id, r.xid, r.seq, r.marked, t.progress)
			return
		}
	}
}
