package delivery

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
)

// Book tells the state of events by what walferry has recorded. It does not read the topics of events. It is not safe for concurrent use.
type Book struct {
	Census
	LeftOutRows *LeftOutRows
	Former      *FormerlyIgnored
	ignoring    *database.Ignoring
	streak      *Streak
	doubts      map[string]*doubts // by schema.table; the streak proves nothing for other tables
	// letters has the state and the transaction of each dead letter, under the digests by which it is looked up. An open letter sorts first.
	letters *spill.Table
	// shapes has, by schema.table, which of the configured columns its dead letters have: a byte for each, 1 or 0. A column may be newer than a letter.
	shapes map[string][][]byte

	topics []broker.Identity // have acknowledged events, and may still exist
	lost   []broker.Identity // have acknowledged events, and are gone since the last Settlement

	unproven bool // dead letters have expired, or a topic is lost: it is not known which rows that concerns
	strays   bool // an open letter is of no polled table. That may have another name now, so StateByID takes it for one of each
}

// Open reads the dead letters of a database. Read streak first, so that it proves nothing of which the dead letter is still to come. If it is
// nil, Open does that.
func Open(ctx context.Context, db database.DB, streak *Streak) (_ *Book, err error) {
	if streak == nil {
		proof, err := db.Source().Proof(ctx)
		if err != nil {
			return nil, err
		}
		streak = StreakOf(db, proof)
		if !streak.ByRows() {
			db = db.Remember(proof.Values)
		}
	}
	b := &Book{ignoring: db.Ignoring(), streak: streak, letters: spill.NewTable(len(Digest{})+1+4, len(Digest{})), shapes: map[string][][]byte{}}
	b.Former = FormerlyIgnoredIn(db, streak.values)
	if b.LeftOutRows, err = streak.LeftOutRows(); err != nil {
		b.Close()
		return nil, err
	}
	if b.Census, err = count(ctx, db, database.DB.RecallNow, nil, b.add); err == nil && len(streak.Tables) > 0 {
		err = b.trust(ctx, db)
	}
	if err != nil {
		b.Close()
		return nil, err
	}
	return b, nil
}

// trust finds out for which tables the streak holds. It holds for none if dead letters have expired, or a topic is lost: their rows would look delivered.
func (b *Book) trust(ctx context.Context, db database.DB) error {
	expired, err := state.Expired(ctx, db.Letters)
	if err != nil {
		return err
	}
	used := without(usedTopics(db, b.streak.values), b.streak.Lost)
	present, gone, err := lookUp(ctx, db, b.streak.values, used)
	if err != nil {
		return err
	}
	b.lost = without(gone, b.streak.Lost)
	b.topics, b.unproven = present, expired != b.streak.Expired || len(b.lost) > 0
	if b.unproven || b.streak.ByRows() {
		return nil
	}
	return db.WithSQL(ctx, func(conn *pgx.Conn) (err error) {
		b.doubts, err = b.streak.inspect(ctx, conn)
		return err
	})
}

// With returns a view of b in which the rows of m are left out. m must be complete.
func (b *Book) With(m *LeftOutRows) *Book {
	view := *b
	m.seal()
	view.LeftOutRows = m
	return &view
}

// Close removes the temporary files.
func (b *Book) Close() { b.letters.Close() }

func (b *Book) add(opener *Opener, l *state.Letter) error {
	id, where := cmp.Or(l.IDHash, state.Hash([]byte(l.ID))), opener.Where(l)
	names := []Digest{byPosition(l.Position)}
	for ev := range opener.Events(l) { //nolint:errcheck // an event that is broken counts too
		shape, content := summaryOf(l)
		if ev != nil && l.Outcome == state.Open {
			names = append(names, keyInAll(ev.AggregateID).aggregate)
		}
		if ev != nil && ev.Layout.Table == "" {
			continue // a logical message has no row
		}
		if ev != nil {
			id, shape = state.Hash(ev.ID), shapeOf(ev)
			content = contentOf(shape, ev)
		}
		if !slices.ContainsFunc(b.shapes[where], func(known []byte) bool { return bytes.Equal(known, shape) }) {
			b.shapes[where] = append(b.shapes[where], shape)
		}
		names = append(names, byContent(where, id, shape, content))
		if opener.mayBeLarge(l) {
			names = append(names, byLargeRow(where, id))
		}
		if l.Outcome == state.Open {
			names = append(names, byID(where, id))
		}
	}
	if _, polled := b.streak.classes[where]; b.streak.classes != nil && !polled && l.Outcome == state.Open {
		names, b.strays = append(names, byID("", id)), true
	}
	value := binary.BigEndian.AppendUint32([]byte{byte(StateOf(l))}, l.XID)
	for _, name := range names {
		if err := b.letters.Add(name[:], value); err != nil {
			return err
		}
	}
	return nil
}

func byPosition(at event.Position) Digest { return digest(at.AppendText(nil)) }

func byID(table, id string) Digest { return digest([]byte(table), []byte(id)) }

// byLargeRow takes the place of byContent for a row that was not read whole.
func byLargeRow(table, id string) Digest { return digest([]byte(table), []byte(id), nil) }

func byContent(table, id string, shape []byte, content Digest) Digest {
	return digest([]byte(table), []byte(id), shape, content[:])
}

// Row returns the state of a row that was read from its table.
func (b *Book) Row(row *table.Row) (State, error) {
	name := row.Table()
	streamed := b.byStreak(row)
	if b.Omitted(row) {
		streamed = LeftOut
	}
	if row.Unsent {
		return streamed, nil
	}
	s, err := b.byLetters(name, &row.Event, streamed, row.Class == table.ClassDelivered && b.streak.marked[name])
	if err == nil && !s.Withheld() && b.ignoring.Row(row) {
		return Ignored, nil
	}
	return s, err
}

// byStreak returns the state of a row by the streak or the marks alone.
func (b *Book) byStreak(row *table.Row) State {
	if row.Class != 0 {
		return b.ByClass(row.Table(), row.Class, row.XID)
	}
	return b.streamed(row.Table(), row.TableOID, row.XID)
}

// StreakDoubts reports whether neither the streak nor a mark says that the bridge has got a row, or will get it.
func (b *Book) StreakDoubts(row *table.Row) bool { return b.byStreak(row) == Unknown }

// HasRecordOf reports whether the streak can prove the delivery of any row of a table. It cannot if the table or the server was replaced.
func (b *Book) HasRecordOf(table string) bool {
	return b.doubts[table] != nil && len(b.streak.Tables[table].XIDs) > 0
}

// Omitted reports whether the LeftOutRows has a row.
func (b *Book) Omitted(row *table.Row) bool {
	return b.LeftOutRows.has(headerOf(row), b.streak.SystemID)
}

// Event returns the state of an event from the WAL if it is, or was, a dead letter. Otherwise the state is Unknown.
func (b *Book) Event(ev *decode.Event) (State, error) {
	if b.letters.Empty() {
		return Unknown, nil
	}
	if s, err := b.find(byPosition(ev.Position)); err != nil || s != Unknown {
		return s, err
	}
	return b.byLetters(ev.Layout.Schema+"."+ev.Layout.Table, ev, Unknown, false)
}

// StateByID returns the state of a row by its id and xmin, without its content. Any open dead letter with the id counts as the row's, and a closed one does
// not count. So a row that StateByID calls settled is settled.
func (b *Book) StateByID(table string, relation uint32, xid uint64, id []byte) (State, error) {
	if b.strays {
		if s, err := b.find(byID("", state.Hash(id))); err != nil || s != Unknown {
			return s, err
		}
	}
	if b.shapes[table] != nil {
		if s, err := b.find(byID(table, state.Hash(id))); err != nil || s != Unknown {
			return s, err
		}
	}
	return b.streamed(table, relation, xid), nil
}

// HasOpen reports whether an open dead letter has this aggregate ID.
func (b *Book) HasOpen(aggregateID []byte) (bool, error) {
	if b.Open == 0 || aggregateID == nil {
		return false, nil
	}
	s, err := b.find(keyInAll(aggregateID).aggregate)
	return s.Open(), err
}

// Rewritten reports whether ALTER TABLE may have given a row its transaction ID, so that it may be of any age.
func (b *Book) Rewritten(row *table.Row) bool { return b.doubts[row.Table()].rewrote(uint32(row.XID)) }

// Whole reports whether every row of a table was, or will be, delivered or made a dead letter.
func (b *Book) Whole(table string) bool { return b.unbroken(table) && !b.Excludable(table) }

// unbroken is Whole, as far as the streak and the catalog can tell.
func (b *Book) unbroken(table string) bool {
	return b.doubts[table] != nil && b.streak.Tables[table].whole() && len(b.Added(table)) == 0
}

// Added returns the names of the parts of a table that may have got rows which the slot did not send, and that no command has looked for.
func (b *Book) Added(table string) []string {
	if d := b.doubts[table]; d != nil {
		return d.added
	}
	return nil
}

func (b *Book) find(name Digest) (State, error) {
	value, err := b.letters.First(name[:])
	if value == nil {
		return Unknown, err
	}
	return State(value[0]), nil
}

// streamed returns the state that a row has unless it is a dead letter.
func (b *Book) streamed(table string, relation uint32, xid uint64) State {
	switch t, d := b.streak.Tables[table], b.doubts[table]; {
	case d == nil, !t.XIDs.has(xid), d.hide(t, relation, xid):
		return Unknown
	case xid >= max(b.streak.Reached, t.Checked):
		return Waiting
	}
	return Delivered
}

// byLetters returns the state of the dead letter of a row, or else streamed.
//
// A closed letter stands for one write, and a person may write the same row again. Another transaction ID does not prove that, because a savepoint
// has its own. If the row was streamed, nothing is lost by taking it for the letter's. Otherwise it counts as a new write,
// unless it is marked: polling's own mark has replaced its transaction ID.
func (b *Book) byLetters(table string, ev *decode.Event, streamed State, marked bool) (State, error) {
	found := streamed
	if b.shapes[table] == nil {
		return found, nil
	}
	for _, shape := range b.shapes[table] {
		name := byContent(table, state.Hash(ev.ID), shape, contentOf(shape, ev))
		if ev.Omitted > 0 {
			name = byLargeRow(table, state.Hash(ev.ID))
		}
		for entry, err := range b.letters.Find(name[:]) {
			if err != nil {
				return Unknown, err
			}
			s, xid := State(entry[len(name)]), binary.BigEndian.Uint32(entry[len(name)+1:])
			if s.Open() {
				return s, nil
			}
			if xid == ev.XID || marked || b.doubts[table].rewrote(ev.XID) || streamed == Delivered || xid == 0 && streamed != Waiting {
				found = s
				break
			}
		}
	}
	if found != streamed || streamed != Delivered {
		return found, nil
	}
	// An UPDATE, or a new type of a column, may have changed the row of an open letter.
	if s, err := b.find(byID(table, state.Hash(ev.ID))); err != nil || s.Open() {
		return Unknown, err
	}
	return found, nil
}
