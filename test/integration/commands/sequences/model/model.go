// Package model judges what walferry has done by what a user can see: the rows that were committed, the records that consumers got, the
// list of dead letters, and what commands printed. It imports nothing of walferry, and does not predict what walferry does.
package model

import (
	"fmt"
	"slices"
	"time"
)

// An Event is one committed write of a row.
type Event struct {
	N          int // its place in commit order, from 1. Its records have it in a header
	Table, ID  string
	Topic      string // "" if the row makes no legal name
	Key        string
	Value      *string   // of its record; nil for a tombstone
	At         time.Time // in its time column
	Expires    bool      // it is old enough for the option keep
	Flawed     bool      // some configuration cannot publish it
	Unroutable bool      // some configuration gives it no valid topic
	// Hidden says that the source never had the row, and that no bridge can know that yet. It need not arrive before [Model.Reveal].
	Hidden bool

	delivered, streamed bool     // it has any record; one from the source
	forms               []string // of each record that is not from a replay: its claim check, its changed payload, or ""
	open, discarded     bool
	lost                bool     // the broker has once had it, and has lost it
	bypassed            bool     // it was kept from the bridge, and the audit may still report that
	held                bool     // its row is not due
	replaced            bool     // a compacted topic had a newer value when it lost both
	gone                bool     // its row is deleted
	abandoned           bool     // the user has deleted its row while it was hidden
	givenUp             bool     // it was ignored, and the user has not asked for it
	awaited             bool     // a second reader has yet to send it
	changes             []string // the payloads that the user has given its row since
}

func (e *Event) String() string {
	return fmt.Sprintf("event %d (%s id %s, key %s/%s)", e.N, e.Table, e.ID, e.Topic, e.Key)
}

// irretrievable reports whether its row is gone, and neither the source nor the broker has it.
func (e *Event) irretrievable() bool { return e.abandoned || e.lost && e.gone }

// A Path is the way that a record says it has come.
type Path string

// The paths of a record.
const (
	Stream Path = "stream"
	Table  Path = "table" // recover or repair
	Retry  Path = "retry"
	Replay Path = "replay"
)

// A Record is what a consumer has got.
type Record struct {
	N              int
	Topic, Key, ID string
	Value          *string
	Reference      bool // a claim check
	Path           Path
}

// A Verdict is what reconcile has said.
type Verdict struct {
	Agree bool
	Word  string // "" if it has none
	Exit  int
}

// An Answer is what find has said of an event that has a row.
type Answer struct {
	N     int
	State string // "" if it has not named the row
}

// An Observation is what can be seen after a step, while nothing is in flight.
type Observation struct {
	Records  []Record // those since the last observation, in the order of each key
	Letters  []int    // the events that are open dead letters
	Rows     []int    // the events whose rows exist
	Discard  int      // the event that the user has given up in this step, or 0
	Output   string   // of the step's command
	Parking  bool     // park_keys is on
	Paused   bool     // a pause has been in effect since the last observation
	CaughtUp bool     // the bridge runs, and has confirmed all writes
	Replayed bool     // a replay of all rows has succeeded
	Moved    bool     // the command has accepted a move to another cluster
	Verdict  *Verdict
	Answer   *Answer
	Audit    *Audit
	Alarms   []Alarm // those that bridges have logged since the last observation
	Repairs  []Alarm // those that `audit --repair` was run for
	Repaired bool    // that has succeeded; without Repairs, `repair` or `reconcile --repair` has accounted for all rows

	Copies      []int // the events that a second reader has sent
	Released    []int // the events whose rows prune had no reason to keep
	Cleaning    *Cleaning
	Doubts      []Doubt
	AfterRepair bool // a repair has succeeded, and nothing was written since
}

// A Violation is a broken rule.
type Violation struct{ Rule, Text string }

// A Model has the history of one database.
type Model struct {
	Compacted    bool // the last record of a key replaces the others
	ExactlyOnce  bool
	Readable     bool // walferry can read the broker's records
	Deletes      bool // a row is deleted as soon as it is delivered, or its dead letter has its columns
	Reconfigured bool // rows may now make other records than they did
	Rewritten    bool // ALTER TABLE has erased the order of some rows
	Unordered    bool // the places of those rows do not have it either, so a command cannot know it
	Unrecorded   bool // walferry has had to withdraw its record of what it has delivered

	events     []*Event
	last       map[key]int // the event of a key's last record
	fresh      map[key]int // the newest event of a key that this step's command has delivered first
	irregular  bool        // an event came late, twice, or first by a replay
	shared     string      // the table that a second reader reads
	ignored    string      // the topic that the configuration ignores
	alarms     []Alarm     // those of the last audit
	verified   int         // the last event before that audit, if it has verified all rows
	violations []Violation
}

type key struct{ topic, key string }

func (e *Event) key() key { return key{e.Topic, e.Key} }

// Next returns the number that the next event must have.
func (m *Model) Next() int { return len(m.events) + 1 }

// Commit notes an event.
func (m *Model) Commit(e Event) {
	e.bypassed = e.Hidden
	e.awaited = m.shared != "" && e.Table == m.shared
	m.events = append(m.events, &e)
}

// Event returns event n.
func (m *Model) Event(n int) Event { return *m.events[n-1] }

// Hide notes that the user has accepted a gap. It returns the events that may be in it, and that a row can bring back.
func (m *Model) Hide() (events []int) {
	for _, e := range m.events {
		if !m.settled(e) && !e.open && !e.irretrievable() {
			e.Hidden, e.bypassed, events = true, true, append(events, e.N)
		}
	}
	return events
}

// Hold notes whether the row of event n fails the condition for pending rows.
func (m *Model) Hold(n int, held bool) {
	e := m.events[n-1]
	e.held, e.Hidden, e.bypassed = held, held, false
}

// Lose notes that these topics have lost all their records. It returns the events that only their rows can bring back, and hides them.
func (m *Model) Lose(topics []string) (events []int) {
	m.Unrecorded = true
	for _, e := range m.events { // in their order, so that the newer values still count as delivered
		if !slices.Contains(topics, e.Topic) {
			continue
		}
		e.replaced = e.replaced || m.Compacted && m.newestDelivered(e.key()) > e.N
		delete(m.last, e.key())
		if e.delivered {
			e.delivered, e.lost, e.Hidden, e.forms = false, true, true, nil
			if !e.gone {
				events = append(events, e.N)
			}
		}
	}
	return events
}

// LoseLetters is [Model.Lose] for the place of the dead letters.
func (m *Model) LoseLetters() (events []int) {
	m.Unrecorded = true
	for _, e := range m.events {
		if !e.open {
			continue
		}
		e.open = false
		e.lost = true
		e.Hidden = true
		if !e.gone {
			events = append(events, e.N)
		}
	}
	return events
}

// Route notes that an edit or an update gives event n another topic. No topic may have the event.
func (m *Model) Route(n int, topic string) { m.events[n-1].Topic = topic }

// Expire notes that retention has removed the records of event n. A command may then repeat it, unless its delivery stays proven.
func (m *Model) Expire(n int, proven bool) {
	m.irregular = true
	if !proven {
		m.events[n-1].forms = nil
	}
}

// Rewrite notes that ALTER TABLE has copied the rows of a table. If the source never had one of them, the delivery of none is recorded
// any more: see docs/reference/delivery.md.
func (m *Model) Rewrite(table string) {
	unknown := func(e *Event) bool { return e.Table == table && e.Hidden && !e.held }
	m.Rewritten, m.Unrecorded = true, m.Unrecorded || slices.ContainsFunc(m.events, unknown)
}

// Reveal notes that walferry can now know of these hidden events. As in [Model.Hide], that excludes one that nothing can bring back.
func (m *Model) Reveal(events []int) {
	for _, n := range events {
		e := m.events[n-1]
		e.Hidden = e.Hidden && e.irretrievable()
	}
}

// Newest returns the last event with this table and id, or 0.
func (m *Model) Newest(table, id string) int {
	for _, e := range slices.Backward(m.events) {
		if e.Table == table && e.ID == id {
			return e.N
		}
	}
	return 0
}

// HasFlawed reports whether any event could be a reason to halt.
func (m *Model) HasFlawed() bool {
	return slices.ContainsFunc(m.events, func(e *Event) bool { return e.Flawed })
}

// newestDelivered returns the newest event of a key that has arrived, or 0.
func (m *Model) newestDelivered(k key) int {
	for _, e := range slices.Backward(m.events) {
		if e.delivered && e.key() == k {
			return e.N
		}
	}
	return 0
}

// settled reports whether nobody waits for e: it is delivered, ignored, discarded or superseded.
func (m *Model) settled(e *Event) bool {
	unwanted := e.discarded || e.givenUp || m.ignores(e)
	compactedAway := m.Compacted && m.newestDelivered(e.key()) > e.N
	superseded := e.replaced || compactedAway
	return e.delivered || unwanted || superseded
}

// before returns the first earlier event that could park e and is as wanted, or nil. One without a valid topic parks its key in all topics.
func (m *Model) before(e *Event, wanted func(*Event) bool) *Event {
	for _, other := range m.events[:e.N-1] {
		if other.Key == e.Key && (other.Topic == e.Topic || other.Unroutable) && wanted(other) {
			return other
		}
	}
	return nil
}
