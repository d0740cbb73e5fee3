package delivery

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
)

// Evidence.letters finds the dead letter of a row or an event. It spills to disk, because the number of letters has no
// limit. Each letter is stored under several keys, since callers know different things about an event.

// letterValueBytes is the size of a value in Evidence.letters: a State, and a 32-bit transaction ID.
const letterValueBytes = 1 + 4

// indexLetter adds a dead letter to e.letters, under each key by which it can be looked up.
func (e *Evidence) indexLetter(opener *Opener, l *state.Letter) error {
	id := cmp.Or(l.IDHash, state.Hash([]byte(l.ID)))
	where := opener.Where(l)
	isOpen := l.Outcome == state.Open
	keys := []Digest{byPosition(l.Position)}
	for ev := range opener.Events(l) { //nolint:errcheck // an event that is broken counts too
		shape, content := summaryOf(l) // all that is known if the letter has no event
		if ev != nil {
			if isOpen {
				keys = append(keys, keyInAll(ev.AggregateID).aggregate)
			}
			if ev.Layout.Table == "" {
				continue // a logical message has no row
			}
			id = state.Hash(ev.ID)
			shape = shapeOf(ev)
			content = contentOf(shape, ev)
		}
		if !slices.ContainsFunc(e.shapes[where], func(known []byte) bool { return bytes.Equal(known, shape) }) {
			e.shapes[where] = append(e.shapes[where], shape)
		}
		keys = append(keys, byContent(where, id, shape, content))
		if opener.mayBeLarge(l) {
			keys = append(keys, byLargeRow(where, id))
		}
		if isOpen {
			keys = append(keys, byID(where, id))
		}
	}
	_, tableIsPolled := e.streak.classes[where]
	if isOpen && e.streak.ByRows() && !tableIsPolled {
		keys = append(keys, byID(anyTable, id))
		e.hasOrphanLetters = true
	}
	xid := l.XID
	if e.isOfFormerServer(l) { // its ID may belong to any transaction here
		xid = 0
	}

	value := binary.BigEndian.AppendUint32([]byte{byte(StateOf(l))}, xid)
	for _, key := range keys {
		if err := e.letters.Add(key[:], value); err != nil {
			return err
		}
	}
	return nil
}

// parksSince returns the place from which on an open dead letter parks its keys.
func (e *Evidence) parksSince(l *state.Letter) Since {
	if !e.isOfFormerServer(l) {
		return sinceLetter(l)
	}
	return sinceFormerLetter(l)
}

// isOfFormerServer reports whether a letter was made before the slot's database was moved to another cluster.
func (e *Evidence) isOfFormerServer(l *state.Letter) bool {
	bothKnown := l.Position.SystemID != "" && e.streak.SystemID != ""
	return bothKnown && !e.streak.ByRows() && l.Position.SystemID != e.streak.SystemID
}

// anyTable replaces the table in the key of a letter whose table may have been renamed.
const anyTable = ""

// byPosition is the key by which an event from the WAL finds its letter.
func byPosition(at event.Position) Digest { return DigestOf(at.AppendText(nil)) }

// byID is the key by which a row finds the letters with its id. Only open letters have this key.
func byID(table, id string) Digest { return DigestOf([]byte(table), []byte(id)) }

// byContent is the key by which a row finds the letters with its id and its values.
func byContent(table, id string, shape []byte, content Digest) Digest {
	return DigestOf([]byte(table), []byte(id), shape, content[:])
}

// byLargeRow takes the place of byContent for a row that was not read whole.
func byLargeRow(table, id string) Digest { return DigestOf([]byte(table), []byte(id), nil) }

// findLetter returns the state of a dead letter with the key, or Unknown if there is none. It prefers an open letter.
func (e *Evidence) findLetter(key Digest) (State, error) {
	value, err := e.letters.First(key[:])
	if value == nil {
		return Unknown, err
	}
	return State(value[0]), nil
}

// byLetters returns the state of a row's dead letter. If the row has no letter, it returns streamed, which is the row's
// state by the streak or the marks. marked is true if polling has updated the row to mark it.
func (e *Evidence) byLetters(table string, ev *decode.Event, streamed State, marked bool) (State, error) {
	if e.shapes[table] == nil {
		return streamed, nil
	}
	id := state.Hash(ev.ID)
	found := streamed
	for _, shape := range e.shapes[table] {
		key := byContent(table, id, shape, contentOf(shape, ev))
		if ev.Omitted > 0 {
			key = byLargeRow(table, id)
		}
		for entry, err := range e.letters.Find(key[:]) {
			if err != nil {
				return Unknown, err
			}
			value := entry[len(key):]
			letterState := State(value[0])
			letterXID := binary.BigEndian.Uint32(value[1:])
			if letterState.Open() {
				return letterState, nil
			}
			// A closed letter stands for one write, and a person may have written the same row again. So the letter
			// applies only if the row may be that write, or if a mistake loses nothing. The latter covers a row of a
			// savepoint, whose xmin is not the letter's transaction ID.
			sameWrite := letterXID == ev.XID
			xidReplaced := marked || e.doubts[table].rewrote(ev.XID)
			letterLacksXID := letterXID == 0 && streamed != Waiting
			sentAnyway := streamed == Delivered
			if sameWrite || xidReplaced || letterLacksXID || sentAnyway {
				found = letterState
				break
			}
		}
	}
	looksDelivered := streamed == Delivered && found == Delivered
	if !looksDelivered {
		return found, nil
	}
	// No open letter has the row's content. But an UPDATE, or a new type of a column, may have changed the content of a
	// row whose letter is open.
	if s, err := e.findLetter(byID(table, id)); err != nil || s.Open() {
		return Unknown, err
	}
	return Delivered, nil
}
