package delivery

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// version is the version of the values that this package stores.
const version = 1

// streakRecord is the stored form of a Streak.
type streakRecord struct {
	Version int `json:"version"`
	// ID ties checkpoints and settlements to this record. A checkpoint extends the open ranges only if its field Streak
	// has this ID, and a stored Settlement counts only with this ID. Streak.edit chooses a new ID.
	ID string `json:"id"`
	// SystemID identifies the Postgres cluster whose transaction IDs the record has.
	SystemID string `json:"system_id"`
	// Timeline is the timeline of that cluster. Another timeline may use the same IDs for other transactions.
	Timeline uint32 `json:"timeline"`
	// Letters identifies the place of the dead letters, or is "" if there is none. The ranges prove nothing without the
	// letters, which are their exceptions.
	Letters string `json:"letters"`
	// Expired is the result of state.Expired at the last Settlement. Any other result means that dead letters have been
	// deleted since, so that the exceptions are no longer known.
	Expired int64 `json:"expired,omitempty"`
	// Lost has the deleted topics that the last Settlement has taken into account. Any other topic that is gone casts
	// doubt on the rows that can have gone to it.
	Lost []broker.Identity `json:"lost,omitempty"`
	// Reached is a transaction ID below which the bridge has passed all transactions. The stored value may lag, so Load
	// raises it to the checkpoint's snapshot.
	Reached uint64 `json:"reached"`
	// Assumed is the highest Settlement.Assumed that still holds, or 0.
	Assumed uint64 `json:"assumed,omitempty"`
	// Stale is 0 unless the walsender may skip a table that was added to the publication: see
	// replication.Server.SkipsAddedTables. A walsender that starts when Reached is at least Stale sends the table
	// again.
	Stale uint64 `json:"stale,omitempty"`
	// RestartsTotals is true if the writer of the record begins new totals when the dead letters move. Releases up to
	// 0.4.0 do not, and they drop the field.
	RestartsTotals bool `json:"restarts_totals,omitempty"`
	// Lineage is random, and stays when ID changes. Releases up to 0.6.0 drop it, and so reveal that they have led.
	Lineage string `json:"lineage,omitempty"`
	// Tables has the ranges of each outbox table, by schema.table. No entry is nil. The streak proves nothing for a
	// table without an entry.
	Tables map[string]*tableStreak `json:"tables"`
}

// tableStreak is the streak of one outbox table.
type tableStreak struct {
	// OID identifies the table. The ranges do not hold for another table that takes its name.
	OID uint32 `json:"oid"`
	// Replaces is true if another table had the name before. A Settlement without OIDs may be about that one.
	Replaces bool `json:"replaces,omitempty"`
	// XIDs are the transactions whose rows are accounted for as soon as the bridge has passed them. While the table is
	// streamed, the last range is open, and so contains future transactions too. The rows of all other transactions are
	// Unknown.
	XIDs ranges `json:"xids"`
	// Checked is a transaction ID below which a command has looked at each row, or 0. A transaction below Checked that
	// is not in XIDs may have an owed row.
	Checked uint64 `json:"checked,omitempty"`
	// Inherited is where XIDs began when the streak was taken over from a release without RestartsTotals, or 0. Earlier
	// rows may be dead letters in a former place, although the totals count them.
	Inherited uint64 `json:"inherited,omitempty"`
	// OwesLost is true if the last Settlement has left rows owed that a deleted topic may have had. The totals count
	// them, and they need not be below Checked.
	OwesLost bool `json:"owes_lost,omitempty"`
}

// Streak records, for each outbox table, the ranges of transactions that were streamed without a break, or whose rows a
// command has accounted for.
//
// Follow opens a range, and Reach notes how far the bridge has come in it. Break and Skipped end the range, Forget
// takes ranges back, and Recovered or a Settlement fills the holes between them.
//
// Only the writer of the checkpoint stores the Streak, by Beside. Any other command works on its own copy, and stores
// its result as a Settlement. The exported methods are safe for concurrent use.
type Streak struct {
	// key is the key of the checkpoint, from which the keys of the other stored values are derived.
	key string
	// values are the stored values that the Streak was loaded from.
	values state.Values
	// settlement is the stored Settlement that Load has applied, or nil.
	settlement *Settlement

	// index has earlier checkpoints, oldest first. Their snapshots translate a time or an LSN into transaction IDs.
	index []checkpoint.Entry
	// leftOutRows is the stored form of the LeftOutRows, or nil if there are none.
	leftOutRows []byte
	// classes has the SQL expression for the class of a row, by schema.table. It is nil unless the database is polled.
	classes map[string]string
	// marked is true for each polled table whose rows are updated to mark them as sent.
	marked map[string]bool
	// lostEvents is true if acknowledged events or dead letters may be lost, although the totals still count them.
	lostEvents bool

	// publication is the name of the slot's publication.
	publication string
	// looking is held while the parts are compared with the catalog. It is taken before mu.
	looking sync.Mutex

	// mu guards the fields below. Evidence reads them without mu, so nothing else may change the Streak that Evidence has.
	mu sync.Mutex
	streakRecord
	// parts has each part as the catalog last showed it, by OID. The map is replaced and never changed, so a reader may
	// keep it after releasing mu.
	parts map[uint32]part
	// suspended has the OIDs of the tables for which Follow opens no range. It is not stored.
	suspended []uint32
	// unreadable is a stored streak that could not be parsed, or nil. Beside saves it under another key.
	unreadable []byte
	// encoded caches the result of Beside. It is set to nil when the next checkpoint must store a change.
	encoded state.Values
	// encodedAt is when encoded was made.
	encodedAt time.Time
	// changed is true if a change must be stored even though the bridge makes no progress.
	changed bool
}

// Load returns the stored Streak, brought up to date with the stored Settlement and the checkpoint. If values has no
// readable Streak, the result proves nothing.
func Load(db database.DB, values state.Values) *Streak {
	s := &Streak{key: db.CheckpointKey(), values: maps.Clone(values), publication: db.Database.Publication}
	s.index = checkpoint.Index(values, s.key)
	s.leftOutRows = state.LeftOutKey.In(values, s.key)
	stored := state.StreakKey.In(values, s.key)
	if err := json.Unmarshal(stored, &s.streakRecord); err != nil || !s.valid() {
		s.streakRecord = streakRecord{Version: version, Tables: map[string]*tableStreak{}}
		s.unreadable = stored
	}
	s.settlement = s.applyStoredSettlement(state.SettledKey.In(values, s.key), (*Settlement).leaveOutReplaced)
	s.inherit()
	s.parts = loadParts(state.PartsKey.In(values, s.key), s.SystemID)
	place := ""
	if letters := db.Letters; letters != nil {
		place = letters.PlaceID()
	}
	lettersMoved := place != s.Letters
	c, err := checkpoint.Parse(values[s.key])
	sameHistory := err == nil && s.isOn(c.SystemID, c.Timeline)
	switch {
	case !sameHistory, lettersMoved:
		s.Forget(0)
	case c.Streak != s.ID: // the writer of the checkpoint did not keep this streak, and may have skipped rows
		s.Break()
	default:
		s.Reach(c.Snapshot)
	}
	s.lostEvents = lettersMoved
	s.Letters = place
	return s
}

// LettersMoved reports whether the dead letters had another place when the streak was stored. The totals must then
// begin anew, because they count letters that can no longer be read.
func (s *Streak) LettersMoved() bool { return s.lostEvents }

// inherit notes for which rows the totals of an earlier release prove nothing.
func (r *streakRecord) inherit() {
	if r.RestartsTotals {
		return
	}
	r.RestartsTotals = true
	for _, t := range r.Tables {
		t.Inherited = r.Reached
		if len(t.XIDs) > 0 {
			t.Inherited = t.XIDs[0]
		}
	}
}

// isOn reports whether the record's transaction IDs are those of this cluster and timeline.
func (r *streakRecord) isOn(systemID string, timeline uint32) bool {
	return r.SystemID == systemID && r.Timeline == timeline
}

func (r *streakRecord) valid() bool {
	for _, t := range r.Tables {
		if t == nil || !slices.IsSorted(t.XIDs) {
			return false
		}
	}
	return r.Version == version && r.ID != "" && r.Tables != nil
}

// Resume is Load for the next writer of the checkpoint. It keeps only what holds on this server: after a promotion or a
// restore, transaction IDs are used again.
func Resume(db database.DB, values state.Values, server checkpoint.ServerState) *Streak {
	s := Load(db, values)
	if s.Lineage == "" {
		s.Lineage = rand.Text()[:13]
		s.changed = true
	}
	if s.SystemID != server.SystemID { // Forget leaves these transaction IDs, which only delay or withhold a proof
		s.Stale = 0
		for _, t := range s.Tables {
			t.Inherited = 0
		}
	}
	s.SystemID = server.SystemID
	s.Timeline = server.Timelines.Current()
	s.parts = loadParts(state.PartsKey.In(values, s.key), s.SystemID)
	c, err := checkpoint.Parse(values[s.key])
	if err != nil {
		return s
	}
	s.index = slices.DeleteFunc(append(s.index, *c), func(e checkpoint.Entry) bool { return !e.On(server.SystemID, server.Timelines) })
	switch shared, err := c.CommonHistory(server); {
	case err != nil:
		s.Forget(0)
	case c.Timeline != s.Timeline: // only the transactions from before the fork are the same on both timelines
		s.Reached = min(s.Reached, EndedBefore(s.index, shared))
		s.Assumed = min(s.Assumed, s.Reached)
		s.edit(func(t *tableStreak) { t.Checked = min(t.Checked, s.Reached) })
	}
	return s
}

// EndedBefore returns a transaction ID below which all transactions had ended before an LSN, or 0 if no entry tells.
func EndedBefore(entries []checkpoint.Entry, lsn event.LSN) uint64 {
	for _, e := range slices.Backward(entries) {
		if e.Pos <= lsn && e.Snapshot != "" {
			return xminOf(e.Snapshot)
		}
	}
	return 0
}

// xminOf returns the xmin of a snapshot, or 0.
func xminOf(snapshot string) uint64 {
	if xmin, _, ok := table.SnapshotLimits(snapshot); ok {
		return xmin
	}
	return 0
}

// edit applies change to each table, and gives the streak a new ID. That invalidates the stored Settlement and any
// Settlement that a command is still working on, which could otherwise undo the change.
func (s *Streak) edit(change func(*tableStreak)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.Tables {
		change(t)
	}
	s.ID = rand.Text()[:13]
	s.encoded = nil
	s.changed = true
}

// Reach notes that the bridge has passed all transactions that a snapshot sees.
func (s *Streak) Reach(snapshot string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Reached = max(s.Reached, xminOf(snapshot))
}

// Break ends the open ranges where the bridge stands, because it may not get what follows.
func (s *Streak) Break() {
	s.edit(func(t *tableStreak) { t.XIDs.set(max(s.Reached, t.Checked), forever, false) })
}

// Forget withdraws the proof for all transactions with an ID of at least from.
func (s *Streak) Forget(from uint64) {
	s.edit(func(t *tableStreak) {
		t.XIDs.set(from, forever, false)
		t.Checked = min(t.Checked, from)
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Reached = min(s.Reached, from)
	s.Assumed = min(s.Assumed, from)
}

// Skipped withdraws the proof for a transaction that the bridge has not passed, and for all later ones: its savepoints
// may have any later ID.
func (s *Streak) Skipped(xid uint32) {
	s.edit(func(t *tableStreak) {
		ahead := int32(xid - uint32(s.Reached)) // xid has no epoch, so only its distance from Reached tells
		from := s.Reached + uint64(max(0, ahead))
		t.XIDs.set(from, forever, false)
	})
}

// Recovered notes that a command has accounted for each row that a snapshot sees and whose xmin is at least since.
//
// seamless is true if the slot begins exactly at the snapshot, and so sends all later rows: the range then stays open.
// waiting is the oldest transaction with a row that the command has left for the slot to send, or 0.
func (s *Streak) Recovered(since uint64, snapshot string, seamless bool, waiting uint64) {
	to := xminOf(snapshot)
	done := min(to, cmp.Or(waiting, to))
	if seamless {
		to = forever
	}
	s.edit(func(t *tableStreak) {
		t.XIDs.set(since, to, true)
		if since == 0 {
			t.Checked = done
		}
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Reached = max(s.Reached, done)
	if _, xmax, ok := table.SnapshotLimits(snapshot); ok && seamless { // the slot is new, and so is its walsender
		s.endSkipping(xminOf(snapshot), func(c change) change { return change{By: c.By, Until: xmax} })
	}
	if since == 0 {
		s.noteAddedChecked(done, xminOf(snapshot))
	}
}

// Changed reports whether the streak must be written even if the bridge makes no progress.
func (s *Streak) Changed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

// Beside implements checkpoint.Keeper.Beside. The stored value changes at most once a minute while all is well.
func (s *Streak) Beside(c *checkpoint.Checkpoint) state.Values {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.Streak = s.ID
	s.changed = false
	if s.encoded == nil || time.Since(s.encodedAt) >= time.Minute {
		s.Reached = max(s.Reached, xminOf(c.Snapshot))
		value, _ := json.Marshal(&s.streakRecord) // marshaling strings and numbers cannot fail
		s.encoded = state.Values{state.StreakKey.Of(s.key): value}
		s.encodedAt = time.Now()
		if len(s.parts) > 0 {
			s.encoded[state.PartsKey.Of(s.key)], _ = json.Marshal(storedParts{
				Version:  version,
				SystemID: s.SystemID,
				Parts:    s.parts,
			})
		}
		if s.unreadable != nil {
			s.encoded[state.AsideKey(s.unreadable).Of(s.key)] = s.unreadable
		}
	}
	return s.encoded
}

// treesSQL begins a query about the tables whose names are in $1, each with its partitions. It needs no right on them,
// and opens none.
const treesSQL = `with recursive tree(name, root, relid, depth) as (
		select name, c.oid, c.oid, 0 from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
		join unnest($1::text[]) as name on name = nspname || '.' || relname where relkind in ('r', 'p')
	union all
		select name, root, inhrelid, depth + 1 from tree join pg_catalog.pg_inherits on inhparent = relid
		join pg_catalog.pg_class c on c.oid = inhrelid and relispartition) `

// nextSQL is the next transaction ID. A snapshot's xmax may be lower than the IDs of running transactions, but age
// counts from the next one.
const nextSQL = `(select x::text::bigint + age(x::xid) from pg_snapshot_xmax(pg_current_snapshot()) as x)`

// Follow opens a range for each published table that has none, and forgets other tables. Call it after the slot exists
// and the publication was checked: then the slot sends the rows of all transactions that begin from now on. Of an empty
// table, it sends all rows.
func (s *Streak) Follow(ctx context.Context, db database.DB, p *replication.Publication) error {
	oids := s.unfollowed(p)
	if len(oids) == 0 {
		return nil
	}
	return db.PG.With(ctx, func(conn *pgx.Conn) error {
		err := database.SetForCatalog(ctx, conn)
		if err == nil {
			err = s.openRanges(ctx, conn, oids, "sum(pg_relation_size(relid)) = 0 is true")
		}
		if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code == pgerrcode.LockNotAvailable {
			err = s.openRanges(ctx, conn, oids, "false") // the size of a locked table cannot be read
		}
		if err != nil {
			return fmt.Errorf("find out from which transaction on the outbox tables are streamed: %w", err)
		}
		_, _ = s.Look(ctx, conn) // a later call sees the same, but may doubt more rows
		return nil
	})
}

// unfollowed forgets the tables that are not published, and returns the OIDs of the published ones without an open
// range, by name.
func (s *Streak) unfollowed(p *replication.Publication) map[string]uint32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.Tables {
		if p.Membership[name] == "" {
			delete(s.Tables, name)
			s.encoded = nil
			s.changed = true
		}
	}
	oids := map[string]uint32{}
	for oid, name := range p.Names {
		t := s.Tables[name]
		hasOpenRange := t != nil && t.OID == oid && t.XIDs.open()
		if !hasOpenRange {
			oids[name] = oid
		}
	}
	return oids
}

// openRanges opens a range for each named table. isEmpty is an SQL condition that is true if the table certainly has no
// row.
func (s *Streak) openRanges(ctx context.Context, conn *pgx.Conn, oids map[string]uint32, isEmpty string) error {
	var (
		name  string
		oid   uint32
		empty bool
		next  uint64
	)
	sql := `/* walferry:follow */ ` + treesSQL + `select name, root, ` + isEmpty + ` as empty, ` + nextSQL + ` as next
		from tree group by name, root`
	rows, _ := conn.Query(ctx, sql, slices.Sorted(maps.Keys(oids))) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&name, &oid, &empty, &next}, func() error {
		s.forgetIfRestored(next)
		if oid != oids[name] { // it has just replaced the table that was checked, and may not be published
			return nil
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if t := s.Tables[name]; t == nil || t.OID != oid {
			s.Tables[name] = &tableStreak{OID: oid, Replaces: t != nil}
		}
		switch t := s.Tables[name]; {
		case slices.Contains(s.suspended, oid):
		case empty: // there is no earlier row that the slot could have missed
			t.XIDs = ranges{0}
		case s.Stale == 0:
			t.XIDs.set(next, forever, true)
		}
		s.encoded = nil
		s.changed = true
		return nil
	})
	return err
}

// forgetIfRestored forgets all ranges if the server's next transaction ID is one that the bridge has already passed.
// The server was then restored, and will use those IDs again.
func (s *Streak) forgetIfRestored(next uint64) {
	s.mu.Lock()
	restored := next < s.Reached
	s.mu.Unlock()
	if restored {
		s.Forget(0)
	}
}

// Distrust notes that a walsender may skip added tables if it has decoded a transaction below until, which may be 0.
// Follow then opens no range for a table with rows. It returns the ID that checkpoints must reach before a new
// walsender can be trusted, or 0. fresh says that the walsender is new.
func (s *Streak) Distrust(until uint64, fresh bool) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if fresh && s.Stale <= s.Reached {
		s.Stale = 0
	}
	s.Stale = max(s.Stale, until)
	s.encoded = nil
	return s.Stale
}

// Suspend ends the open range of a table where the bridge stands, and lets Follow open no other in this session. Call
// it before the bridge passes a row that it may not publish. No command has then relied on the range for such a row,
// so settlements stay valid.
func (s *Streak) Suspend(oid uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspended = append(s.suspended, oid)
	for _, t := range s.Tables {
		if t.OID == oid {
			t.XIDs.set(max(s.Reached, t.Checked), forever, false)
		}
	}
	s.encoded = nil
	s.changed = true
}

// whole reports whether the ranges contain every transaction, past and future.
func (t *tableStreak) whole() bool { return len(t.XIDs) == 1 && t.XIDs[0] == 0 }

// A walsender of Postgres 14 that has skipped a row of an unpublished table keeps skipping that table after it is attached as a partition.
// So updatedPart doubts all rows of such a partition, also future ones: part.Added.Until is forever. A new walsender ends that doubt.

// StaleUntil returns the transaction ID that checkpoints must reach before a new walsender sends the rows of all parts. It returns 0 if the
// present walsender skips no part.
func (s *Streak) StaleUntil() (until uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.parts {
		if p.mayBeSkipped() {
			until = max(until, p.Added.By+1)
		}
	}
	return until
}

// Renewed notes that the walsender is new, so that it skips no part that was attached before the checkpoint.
func (s *Streak) Renewed(ctx context.Context, conn *pgx.Conn) error {
	if s.StaleUntil() == 0 {
		return nil
	}
	var next uint64
	if err := conn.QueryRow(ctx, `/* walferry:next */ select `+nextSQL).Scan(&next); err != nil {
		return fmt.Errorf("read the next transaction ID: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endSkipping(s.Reached, func(change) change { return change{By: next - 1, Until: next} })
	return nil
}

// endSkipping ends the doubt about the future rows of each skipped part that was attached by a transaction below before. limit returns the part's
// new Added, which covers only the rows that may have been skipped. The caller holds s.mu.
func (s *Streak) endSkipping(before uint64, limit func(change) change) {
	s.parts = maps.Clone(s.parts)
	for oid, p := range s.parts {
		if p.mayBeSkipped() && p.Added.By < before {
			p.Added = limit(p.Added)
			s.parts[oid] = p
			s.encoded = nil
			s.changed = true
		}
	}
}

// Look compares the parts of the followed tables with the catalog, and notes the differences for the next checkpoint.
// It returns the names of the parts that may have got rows which the slot did not send. The sooner it sees a change,
// the fewer rows are in doubt. It changes settings of conn.
func (s *Streak) Look(ctx context.Context, conn *pgx.Conn) (added []string, err error) {
	_, added, err = s.look(ctx, conn)
	return added, err
}

// look is Look, and also returns what the catalog shows.
func (s *Streak) look(ctx context.Context, conn *pgx.Conn) (now []catalogRow, added []string, err error) {
	s.looking.Lock() // otherwise an older result could replace a newer one
	defer s.looking.Unlock()
	s.mu.Lock()
	tables := slices.Sorted(maps.Keys(s.Tables))
	known := s.parts
	s.mu.Unlock()
	if len(tables) == 0 {
		return nil, nil, nil
	}
	if now, err = readParts(ctx, conn, tables, s.publication); err != nil {
		return nil, nil, fmt.Errorf("look up changes of the outbox tables: %w", err)
	}
	changed := compareParts(known, now)
	if err := omitEmptyParts(ctx, conn, changed); err != nil {
		return nil, nil, fmt.Errorf("look up changes of the outbox tables: %w", err)
	}
	return now, s.replaceParts(now, changed), nil
}

// replaceParts replaces s.parts by the parts that the catalog shows now. It returns the names of the parts that have
// new rows in doubt.
func (s *Streak) replaceParts(now []catalogRow, changed map[uint32]differences) (added []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	parts := make(map[uint32]part, len(now))
	for i := range now {
		row := &now[i]
		before := s.parts[row.OID]
		after := s.updatedPart(before, row, changed[row.OID])
		parts[row.OID] = after

		followed := s.Tables[row.Table]
		mayHaveGotRows := after.Added != before.Added
		if followed != nil && mayHaveGotRows && after.Added.unchecked(followed) {
			added = append(added, row.Name)
		}
	}
	if !maps.Equal(parts, s.parts) {
		s.parts = parts
		s.encoded = nil
	}
	return added
}

// inspect compares the streak with the server as it is now, and returns the value of Evidence.doubts. A table for which the
// streak does not hold gets no entry.
func (s *Streak) inspect(ctx context.Context, conn *pgx.Conn) (map[string]*doubts, error) {
	server, err := replication.ReadServer(ctx, conn)
	if err != nil || !s.isOn(server.SystemID, server.Timeline) {
		return nil, err
	}
	now, _, err := s.look(ctx, conn)
	if len(now) > 0 {
		s.forgetIfRestored(now[0].Next)
	}
	all := map[string]*doubts{}
	for i := range now {
		row := &now[i]
		t := s.Tables[row.Table]
		p := s.parts[row.OID]
		if t.OID != row.Root { // another table has taken the name
			continue
		}
		if row.Parent == 0 {
			all[row.Table] = &doubts{parts: map[uint32]part{}, created: row.Created, excludable: p.Excludable}
		}
		d := all[row.Table]
		d.parts[row.OID] = p
		d.rewriters = slices.Compact(append(d.rewriters, row.Rewriters...))
		if p.Added.unchecked(t) {
			d.added = append(d.added, row.Name)
		}
	}
	return all, err
}

// LeftOutRows returns what a backfill has left out, or nil.
func (s *Streak) LeftOutRows() (*LeftOutRows, error) {
	if s.leftOutRows == nil {
		return nil, nil
	}
	l := &LeftOutRows{}
	if json.Unmarshal(s.leftOutRows, l) != nil || l.Version != version || slices.Contains(l.Tables, nil) {
		return nil, hint.Errorf("find out who wrote it. If the rows are deleted, delete the value too",
			"the stored value %s cannot be read, so it is not known which rows `walferry init` has left out", state.LeftOutKey.Of(s.key))
	}
	return l, nil
}

// SettleLeftOutRows records a person's word that the rows that a backfill has left out may be deleted.
func (s *Streak) SettleLeftOutRows(ctx context.Context, db database.DB) error {
	l, err := s.LeftOutRows()
	if l == nil || l.Settled {
		return err
	}
	l.Settled = true
	key := state.LeftOutKey.Of(db.CheckpointKey())
	return state.Put(ctx, db.Store, key, l.Values(db)[key])
}

// noteAddedChecked ends the doubt about the rows that transactions below seen have added to parts, after a recovery has
// accounted for all rows of a snapshot with that xmin.
//
// tableStreak.Checked cannot say so if an older row still waits in the slot, because that row would then count as
// delivered. So the change is dated back to before checked. Its doubt returns if Checked is lowered. The caller holds s.mu.
func (s *Streak) noteAddedChecked(checked, seen uint64) {
	s.parts = maps.Clone(s.parts)
	for oid, p := range s.parts {
		wasSeen := p.Added.By < seen && p.Added.Until != forever
		if wasSeen && p.Added.By >= checked {
			p.Added.By = checked - 1
			s.parts[oid] = p
			s.encoded = nil
		}
	}
}

// updatedPart returns p with the present values of the catalog, and with the doubts that its differences raise. The
// caller holds s.mu.
func (s *Streak) updatedPart(p part, row *catalogRow, d differences) part {
	p.Excludable = min(p.Excludable, row.Next) // the doubt about earlier rows outlasts the publication
	if row.Excludable && row.Parent == 0 {
		p.Excludable = forever
	}
	if d.rewritten != 0 {
		p.Rewritten = s.extendChange(p.Rewritten, d.rewritten, row.Next)
		if !row.Listed || row.Parent != 0 { // the rewrite may have been SET LOGGED
			p.Added = s.extendChange(p.Added, d.rewritten, row.Next)
		}
	}
	if d.statsReset {
		until := row.Next
		if p.Counting == 0 { // the part is seen for the first time, so the reset may be long ago
			until = min(until, s.xidAfter(time.UnixMicro(row.Counting)))
		}
		p.Rewritten = change{By: max(p.Rewritten.By, until-1), Until: max(p.Rewritten.Until, until)}
	}
	if d.attached != 0 {
		p.Added = s.extendChange(p.Added, d.attached, row.Next)
		// A walsender of Postgres 14 that has skipped a row of a table goes on skipping it when it becomes a partition
		// (rel_sync_cache_relation_cb).
		if row.Version < 150000 && !row.Listed {
			p.Added.Until = forever
		}
	}
	p.File = row.File
	p.Link = row.Link
	p.Updated = p.Updated || row.Updated
	p.Counting = row.Counting
	return p
}

// extendChange returns c, extended by a change that transaction by has made.
//
// The affected rows are below next, the server's next transaction ID. A checkpoint from after the end of by gives a
// lower limit, and so leaves fewer rows in doubt. The ID by itself is no limit, because a savepoint has a higher ID.
func (s *Streak) extendChange(c change, by, next uint64) change {
	for _, e := range s.index {
		if xmin, xmax, ok := table.SnapshotLimits(e.Snapshot); ok && by < xmin && s.isOn(e.SystemID, e.Timeline) {
			next = min(next, xmax)
		}
	}
	return change{By: max(c.By, by), Until: max(c.Until, next)}
}

// xidAfter returns an ID above those of all transactions that had ended at a time, or forever if no checkpoint tells.
func (s *Streak) xidAfter(at time.Time) uint64 {
	for _, e := range s.index {
		if _, xmax, ok := table.SnapshotLimits(e.Snapshot); ok && e.Time.After(at) && s.isOn(e.SystemID, e.Timeline) {
			return xmax
		}
	}
	return forever
}

// ByRows reports whether each row shows if it is delivered, so that no ranges of transactions are stored.
func (s *Streak) ByRows() bool { return s.classes != nil }

// Settle applies a Settlement directly. It is for a command that writes the checkpoint, and so stores the Streak
// itself.
func (s *Streak) Settle(by *Settlement) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.applySettlement(by)
	s.encoded = nil
	s.changed = true
}

// applyStoredSettlement applies a stored Settlement, and returns it. It does nothing and returns nil if the value is
// missing, is unreadable, or belongs to another streak. adapt first fits it to the tables that have its names now.
func (r *streakRecord) applyStoredSettlement(value []byte, adapt func(*Settlement, map[string]*tableStreak)) *Settlement {
	var s Settlement
	if json.Unmarshal(value, &s) != nil || s.Version != version || s.Streak != r.ID {
		return nil
	}
	adapt(&s, r.Tables)
	r.applySettlement(&s)
	return &s
}

// applySettlement adds all transactions below s.Checked to the ranges, and then takes the owed transactions out. So it
// can also withdraw a proof.
func (r *streakRecord) applySettlement(s *Settlement) {
	r.Expired = s.Expired
	r.Lost = s.Lost
	r.Assumed = max(r.Assumed, s.Assumed)
	for name, owed := range s.Owed {
		if t := r.Tables[name]; t != nil {
			t.XIDs.set(0, s.Checked, true)
			t.XIDs.setAll(owed, false)
			t.Checked = s.Checked
			t.OwesLost = len(owed) > 0 && len(s.Lost) > 0
		}
	}
}

// owes reports whether a command has looked at the rows, and has left some unaccounted for.
func (t *tableStreak) owes() bool {
	allChecked := t.XIDs.has(0) && t.XIDs.upTo(t.Checked-1) == 1
	return t.Checked > 0 && !allChecked
}

// mayHaveWrapped is inEarlierEpoch, unless a command has looked at the row under its present ID.
func (t *tableStreak) mayHaveWrapped(xid uint64, doubted func(uint64) bool) bool {
	return xid >= t.Checked && inEarlierEpoch(xid, doubted)
}

// lacks reports whether the ranges lack the ID of a row, or one that it may have had.
func (t *tableStreak) lacks(xid uint64) bool {
	outside := func(xid uint64) bool { return !t.XIDs.has(xid) }
	return outside(xid) || t.mayHaveWrapped(xid, outside)
}
