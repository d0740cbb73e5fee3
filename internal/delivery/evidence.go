package delivery

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Evidence tells the state of events from what walferry has recorded: the streak, the dead letters, and the rows that were
// left out or ignored. It does not read the topics of events, and does not see what is recorded after Open. It is not
// safe for concurrent use.
type Evidence struct {
	// LetterCounts counts the open dead letters.
	LetterCounts
	// LeftOutRows lists the rows that were deliberately not published. It is nil if there are none.
	LeftOutRows *LeftOutRows
	// Former finds the rows of topics that were ignored and no longer are. It is nil if there are no such topics.
	Former *ignored.Former

	// Moved, if not nil, takes the place of the streak, which does not hold on a new server.
	Moved *audit.Move

	// ignoring finds the rows whose topics the present configuration ignores.
	ignoring *database.Ignoring
	// streak is never nil. It was read before the dead letters, so each letter of a transaction that the streak shows
	// as passed is in letters.
	streak *Streak
	// doubts has an entry, by schema.table, for each table for which the streak holds. A missing entry does not mean
	// that there is no doubt: the streak then proves nothing for the table. The map is nil with polling, if
	// lossDetected is true, and if the streak is of another cluster or timeline. Each of its tables is in
	// streak.Tables.
	doubts map[string]*doubts

	// letters is the index of all dead letters, open and closed. See evidence_letters.go.
	letters *spill.Table
	// shapes has the distinct results of shapeOf for the dead letters of each schema.table. A column may be newer than
	// a letter, so a row is compared with the letters once for each shape. A table without letters has no entry.
	shapes map[string][][]byte

	// topics have acknowledged events, or have replaced a topic that has. They may still exist.
	topics []broker.Identity
	// lost are the topics that have acknowledged events, and have disappeared since the last Settlement.
	lost []broker.Identity

	// lossDetected is true if dead letters have expired or a topic is lost since the last Settlement, and it is not
	// known which rows that concerns. Neither the streak nor the totals then prove the delivery of any row.
	lossDetected bool
	// loss finds the rows that can have gone to the lost topics. It is nil if none is lost, or if lossDetected is true.
	loss *topicLoss
	// whyAllLost says why the rows of the lost topics cannot be told from others, or is "".
	whyAllLost string
	// hasOrphanLetters is true if the database is polled, and an open dead letter names a table that is not. That table
	// may have been renamed, so StateByID looks for the letter's id in every table.
	hasOrphanLetters bool
}

// Open reads the dead letters of a database, and returns its Evidence, which the caller must close. If streak is nil, Open
// reads it first.
//
// The streak must be older than the list of dead letters. A newer streak could cover an event whose dead letter is not
// in the list, and the event would look delivered.
func Open(ctx context.Context, db database.DB, streak *Streak) (*Evidence, error) {
	return OpenVisiting(ctx, db, streak, func(*state.Letter) {})
}

// OpenVisiting is Open, and shows each dead letter to visit, which saves the caller a scan.
func OpenVisiting(ctx context.Context, db database.DB, streak *Streak, visit func(*state.Letter)) (*Evidence, error) {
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
	leftOut, err := streak.LeftOutRows()
	if err != nil {
		return nil, err
	}
	e := &Evidence{
		LeftOutRows: leftOut,
		Former:      ignored.FormerIn(db, streak.values),
		ignoring:    db.Ignoring(),
		streak:      streak,
		letters:     spill.NewTable(len(Digest{})+letterValueBytes, len(Digest{})),
		shapes:      map[string][][]byte{},
	}
	e.LetterCounts, err = scanLetters(ctx, db, database.DB.RecallNow, e.parksSince, func(opener *Opener, l *state.Letter) error {
		visit(l)
		return e.indexLetter(opener, l)
	})
	if err == nil && len(streak.Tables) > 0 {
		err = e.checkStreak(ctx, db)
	}
	if err != nil {
		e.Close()
		return nil, err
	}
	return e, nil
}

// checkStreak finds out for which tables the streak still holds. It holds for no table if dead letters have expired, or
// if the rows of a lost topic cannot be told from others, because the rows of those events would look delivered.
func (e *Evidence) checkStreak(ctx context.Context, db database.DB) error {
	if err := e.findLosses(ctx, db); err != nil {
		return err
	}

	marksSuffice := e.streak.ByRows() && e.loss == nil
	if e.lossDetected || marksSuffice {
		return nil
	}
	return db.PG.With(ctx, func(conn *pgx.Conn) error { return e.inspect(ctx, conn) })
}

// findLosses looks for dead letters and topics that have disappeared since the last Settlement.
func (e *Evidence) findLosses(ctx context.Context, db database.DB) error {
	expired, err := state.Expired(ctx, db.Letters)
	if err != nil {
		return err
	}
	used := without(usedTopics(db, e.streak.values), e.streak.Lost)
	present, gone, err := lookUpTopics(ctx, db, e.streak.values, used)
	if err != nil {
		return err
	}
	e.lost = without(gone, e.streak.Lost)
	e.topics = present
	e.lossDetected = expired != e.streak.Expired
	if len(e.lost) > 0 && !e.lossDetected {
		e.loss, e.whyAllLost = explainLoss(db, e.streak, e.lost)
		e.lossDetected = e.loss == nil
	}
	return nil
}

// inspect reads what the catalog says against the rows now.
func (e *Evidence) inspect(ctx context.Context, conn *pgx.Conn) (err error) {
	if !e.streak.ByRows() {
		if e.doubts, err = e.streak.inspect(ctx, conn); err != nil {
			return err
		}
	}
	return e.loss.inspect(ctx, conn, e.streak)
}

// With returns a view of e in which the rows of l are left out. l must be complete.
func (e *Evidence) With(l *LeftOutRows) *Evidence {
	view := *e
	l.seal()
	view.LeftOutRows = l
	return &view
}

// Close removes the temporary files.
func (e *Evidence) Close() { e.letters.Close() }

// Row returns the state of a row that was read from its table.
func (e *Evidence) Row(row *table.Row) (State, error) {
	name := row.Table()
	streamed := e.ByStreak(row)
	counted := e.Moved.Counted(row) // the doubts of its table were considered before
	if counted {
		streamed = Delivered
	}
	if e.isLeftOut(row) {
		streamed = LeftOut
	}
	if row.Unsent { // it has no values by which a dead letter could be found
		return streamed, nil
	}
	marked := row.Class == table.ClassDelivered && e.streak.marked[name]
	s, err := e.byLetters(name, &row.Event, streamed, marked)
	if err == nil && !s.Withheld() && e.ignoring.Row(row) {
		return Ignored, nil
	}
	if s == Delivered && !counted && e.mayBeInLostTopic(row) { // a retry has published its dead letter
		return Unknown, err
	}
	return s, err
}

// mayBeInLostTopic reports whether a row can have gone to a lost topic, as far as that is known without the totals.
func (e *Evidence) mayBeInLostTopic(row *table.Row) bool {
	return len(e.lost) > 0 && (e.lossDetected || e.loss.mayHave(e.routedHeader(row), false))
}

// ByStreak returns the state of a row by the streak or the marks, without the dead letters.
func (e *Evidence) ByStreak(row *table.Row) State { return e.byHeader(e.routedHeader(row)) }

func (e *Evidence) byHeader(header RowHeader) State {
	var s State
	if header.Class != 0 {
		s = e.ByClass(header.Table, header.Class, header.XID)
	} else {
		s = e.byXID(header.Table, header.Relation, header.XID)
	}
	streakMayLag := s == Waiting && header.Class == 0
	mayBeSent := s == Delivered || streakMayLag
	if mayBeSent && e.loss.mayHave(header, false) {
		return Unknown
	}
	return s
}

// StreakDoubts reports whether neither the streak nor a mark says that the bridge has got a row, or will get it.
func (e *Evidence) StreakDoubts(row *table.Row) bool { return e.ByStreak(row) == Unknown }

// HasRecordOf reports whether the streak can prove the delivery of any row of a table. It cannot if the table or the
// server was replaced, and may not if a lost topic concerns the table.
func (e *Evidence) HasRecordOf(table string) bool {
	return e.doubts[table] != nil && len(e.streak.Tables[table].XIDs) > 0 && !e.loss.concerns(table)
}

// isLeftOut reports whether e.LeftOutRows lists a row.
func (e *Evidence) isLeftOut(row *table.Row) bool {
	return e.LeftOutRows.has(headerOf(row), e.streak.SystemID)
}

// Event returns the state of an event from the WAL if it is, or was, a dead letter. Otherwise the state is Unknown.
func (e *Evidence) Event(ev *decode.Event) (State, error) {
	if e.letters.Empty() {
		return Unknown, nil
	}
	if s, err := e.findLetter(byPosition(ev.Position)); err != nil || s != Unknown {
		return s, err
	}
	return e.byLetters(ev.Layout.Schema+"."+ev.Layout.Table, ev, Unknown, false)
}

// StateByID returns the state of a row from its id and xmin, without its content. It errs on the side of keeping the
// row: any open dead letter with the id counts as the row's letter, and no closed letter does. It does not know the
// topic of the row, so only an open state is final.
func (e *Evidence) StateByID(table string, relation uint32, xid uint64, id []byte) (State, error) {
	if e.hasOrphanLetters {
		if s, err := e.findLetter(byID(anyTable, state.Hash(id))); err != nil || s != Unknown {
			return s, err
		}
	}
	if e.shapes[table] != nil {
		if s, err := e.findLetter(byID(table, state.Hash(id))); err != nil || s != Unknown {
			return s, err
		}
	}
	return e.byXID(table, relation, xid), nil
}

// HasOpen reports whether an open dead letter has this aggregate ID.
func (e *Evidence) HasOpen(aggregateID []byte) (bool, error) {
	if e.Open == 0 || aggregateID == nil {
		return false, nil
	}
	s, err := e.findLetter(keyInAll(aggregateID).aggregate)
	return s.Open(), err
}

// Rewritten reports whether ALTER TABLE may have given a row its transaction ID, so that it may be of any age.
func (e *Evidence) Rewritten(row *table.Row) bool {
	return e.doubts[row.Table()].rewrote(uint32(row.XID))
}

// Ignores reports whether the present configuration ignores the topic of a row.
func (e *Evidence) Ignores(row *table.Row) bool { return e.ignoring.Row(row) }

// Checkpoints returns the earlier checkpoints of the streak's cluster and timeline, oldest first.
func (e *Evidence) Checkpoints() []checkpoint.Entry {
	isElsewhere := func(c checkpoint.Entry) bool { return !e.streak.isOn(c.SystemID, c.Timeline) }
	return slices.DeleteFunc(slices.Clone(e.streak.index), isElsewhere)
}

// Whole reports whether every row of a table was, or will be, delivered or made a dead letter.
func (e *Evidence) Whole(table string) bool { return e.unbroken(table) && !e.Excludable(table) }

// HasInspected reports whether a relation was a part of a table when e read the catalog. Whole is only about such parts.
func (e *Evidence) HasInspected(table string, relation uint32) bool {
	d := e.doubts[table]
	if d == nil {
		return false
	}
	_, known := d.parts[relation]
	return known
}

// unbroken is Whole, as far as the streak and the catalog can tell.
func (e *Evidence) unbroken(table string) bool {
	return e.doubts[table] != nil && e.streak.Tables[table].whole() && len(e.Added(table)) == 0 && !e.loss.concerns(table)
}

// Added returns the names of the parts of a table that may have got rows which the slot did not send, and that no
// command has looked for.
func (e *Evidence) Added(table string) []string {
	if d := e.doubts[table]; d != nil {
		return d.added
	}
	return nil
}

// byXID returns what the streak says about a row with this xmin. It does not consider dead letters.
func (e *Evidence) byXID(table string, relation uint32, xid uint64) State {
	t := e.streak.Tables[table]
	d := e.doubts[table]
	unproven := func(xid uint64) bool { return !t.XIDs.has(xid) || d.mayBeUnsent(t, relation, xid) }
	// A repair publishes Unknown rows, so a left-out row must not become one. factsOf keeps it.
	wasUnknown := func(xid uint64) bool { return unproven(xid) && !e.LeftOutRows.hasXID(relation, xid, e.streak.SystemID) }
	if d == nil || unproven(xid) || t.mayHaveWrapped(xid, wasUnknown) {
		return Unknown
	}
	// An open range also contains the transactions that the bridge has yet to get.
	if xid >= max(e.streak.Reached, t.Checked) {
		return Waiting
	}
	return Delivered
}
