package delivery

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Opener reads dead letters by today's configuration, which may give an event another topic or key than it had. It is
// not safe for concurrent use.
type Opener struct {
	decoder *decode.Decoder
	router  *route.Router
	sources []*config.Routing
	parks   bool
	memory  *history.Memory
	large   table.Large
}

// NewOpener returns the Opener for the dead letters of a database.
func NewOpener(db database.DB) *Opener {
	// A message with the former prefix was an event when it became a dead letter.
	return &Opener{
		decoder: decode.NewDecoder(db.Decoding(true)),
		router:  route.New(db.RouteConfig()),
		sources: db.Database.Sources(),
		parks:   db.Database.ParksKeys(),
		memory:  db.Memory(),
		large:   database.LargeRows(db.Settings),
	}
}

// Where returns l.Where, or the present name of a table that was renamed since.
func (o *Opener) Where(l *state.Letter) string {
	name, _ := o.table(l)
	return name
}

// Orphaned reports whether the table of l was replaced, so that the rows which followed l may be in no outbox table.
func (o *Opener) Orphaned(l *state.Letter) bool {
	_, replaced := o.table(l)
	return replaced
}

// table returns the present name of a letter's table. It finds the table by the OID with which pgoutput's Insert
// message begins.
func (o *Opener) table(l *state.Letter) (name string, replaced bool) {
	if len(l.WAL) < 5 || l.WAL[0] != 'I' {
		return l.Where, false
	}
	return o.memory.Now(binary.BigEndian.Uint32(l.WAL[1:]), l.Where)
}

// mayBeLarge reports whether l may be the letter of a row that is too large to be read whole. The summary of a purged
// letter does not tell the size, so such a letter counts only if it does not make the row look delivered.
func (o *Opener) mayBeLarge(l *state.Letter) bool {
	if l.IsPurged() {
		return len(l.Summary()) == 0 || l.Outcome == state.Discarded
	}
	return len(l.WAL) > o.large.Value
}

var errNoEvent = errors.New("the dead letter does not have its event")

// Events yields the events of l, as decode.Decoder.EachSaved does. There is more than one only if a message was too
// large as a whole.
func (o *Opener) Events(l *state.Letter) iter.Seq2[*decode.Event, error] {
	if l.IsPurged() {
		return func(yield func(*decode.Event, error) bool) { yield(nil, errNoEvent) }
	}
	types := l.Types
	if len(types) != len(l.Columns) { // the first form of a dead letter has none; the values can be read without them
		types = make([]decode.Type, len(l.Columns))
	}
	return o.decoder.EachSaved(decode.Saved{
		Position:  l.Position,
		XID:       l.XID,
		Committed: l.Committed,
		Table:     o.Where(l),
		Columns:   l.Columns,
		Types:     types,
		WAL:       l.WAL,
	})
}

// Keys yields the keys that l parks while it is open. If its key cannot be read any more, that is the one which it had.
func (o *Opener) Keys(l *state.Letter) iter.Seq[Key] {
	return func(yield func(Key) bool) {
		if !o.parks {
			return
		}
		for ev := range o.Events(l) { //nolint:errcheck // an event that is broken parks its key too
			var key Key
			if ev != nil {
				if !o.sources[ev.Source].ParkKeys {
					return
				}
				key = KeyOf(o.router, ev)
			}
			if sum, err := hex.DecodeString(l.KeyHash); key == (Key{}) && err == nil {
				copy(key.aggregate[:], sum)
			}
			if key != (Key{}) && !yield(key) {
				return
			}
		}
	}
}

// Passed reports whether the bridge has durably passed l. If not, Postgres sends the event again, and maybe earlier
// ones of its key.
func Passed(l *state.Letter, systemID string, progress replication.Progress) bool {
	at := l.Position
	if at.IsRowName() || at.SystemID != systemID { // no slot of this cluster can send it
		return true
	}
	return at.CommitLSN < progress.Flushed || progress.Covers(at.CommitLSN, at.Index)
}

// LetterCounts is what the open dead letters of a database amount to.
type LetterCounts struct {
	// Open is the number of open dead letters, including the parked ones.
	Open int64
	// Keys are the keys whose events must wait for an open letter.
	Keys ParkedKeys
	// Oldest has the first open letters that are not just parked, without their events.
	Oldest []state.Letter
}

// oldestKept limits LetterCounts.Oldest.
const oldestKept = 10

// Count reads the open dead letters of a database.
//
// A letter parks only the later events of its key: after a crash, earlier events may be sent again, and must not be
// queued after the letter. If passed is true for the letter, no earlier event can come, so it parks all events of its
// key. passed may be nil.
func Count(ctx context.Context, db database.DB, passed func(*state.Letter) bool) (LetterCounts, error) {
	place := func(l *state.Letter) Since {
		// A letter that a command has made of a row is never passed: the slot may still send earlier events.
		if passed != nil && l.Position.InWAL() && passed(l) {
			return Since{}
		}
		return sinceLetter(l)
	}
	return scanLetters(ctx, db, database.DB.Recall, place, nil)
}

// scanLetters is Count, and calls each, unless it is nil, for every letter, open or closed. Before the first letter,
// recall adds to db what is known of earlier sources. place says from which event on an open letter parks its keys.
func scanLetters(ctx context.Context, db database.DB, recall func(database.DB, context.Context) (database.DB, error),
	place func(*state.Letter) Since, each func(*Opener, *state.Letter) error,
) (LetterCounts, error) {
	c := LetterCounts{Keys: ParkedKeys{}}
	letters := db.Letters
	if letters == nil {
		return c, nil
	}
	selected := state.AllLetters
	if each == nil {
		selected = state.OpenLetters
	}
	var opener *Opener
	err := state.Select(ctx, letters, selected, func(l *state.Letter) error {
		if opener == nil {
			recalled, err := recall(db, ctx)
			if err != nil {
				return err
			}
			opener = NewOpener(recalled)
		}
		if l.Outcome == state.Open {
			c.Open++
			from := place(l)
			for key := range opener.Keys(l) {
				c.Keys.Add(key, from)
			}
		}
		if StateOf(l) == DeadLetter && len(c.Oldest) < oldestKept {
			c.Oldest = append(c.Oldest, state.Letter{
				Position: l.Position,
				Where:    l.Where,
				ID:       fmt.Sprintf("%.100s", l.ID),
				Reason:   l.Reason,
				Time:     l.Time,
			})
		}
		if each == nil {
			return nil
		}
		return each(opener, l)
	})
	return c, err
}

// StateOf returns the state of the event of a dead letter.
func StateOf(l *state.Letter) State {
	switch {
	case l.Outcome == state.Published:
		return Delivered
	case l.Outcome == state.Discarded:
		return Discarded
	case l.Outcome == state.Superseded:
		return Superseded
	case l.Kind == state.KindParked:
		return Parked
	}
	return DeadLetter
}

// rowNames returns digests of the Key of a row, and of the row itself. They leave out the payload, whose text a
// migration may change.
func (o *Opener) rowNames(table string, ev *decode.Event) (key, name Digest) {
	k := KeyOf(o.router, ev)
	key = DigestOf(k.aggregate[:], binary.BigEndian.AppendUint64(nil, k.topic))
	return key, DigestOf(key[:], []byte(table), ev.ID)
}

// Stub returns what is kept of the event of a closed letter: see state.Letter.Stub. Its summary tells the letter's row
// from a later one with the same id. It has the shape and the digest of the standard columns, whose order does not
// depend on the configuration. It is stored, so it must not change.
func (o *Opener) Stub(l *state.Letter) []byte {
	if l.IsPurged() { // a store may ask again if another purge has just moved the stub
		return slices.Clone(l.WAL)
	}
	for ev := range o.Events(l) { //nolint:errcheck // an event that is broken counts too
		if ev != nil && ev.Layout.Table != "" {
			shape := shapeOf(ev)[:decode.StandardRoles]
			content := contentOf(shape, ev)
			return l.Stub(slices.Concat(shape, content[:]))
		}
	}
	return l.Stub(nil)
}
