// Package replay republishes events that a bridge has already published. It reads them from the WAL kept by a second replication slot,
// the retention slot, and rejects requests for WAL that is no longer kept. It never changes the bridge's slot or checkpoint.
package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// Window is the WAL range that can be replayed: the transactions with From <= commit LSN < To.
type Window struct {
	Slot string    `json:"slot"` // the name of the slot that retains WAL for replays
	From event.LSN `json:"from_lsn"`
	To   event.LSN `json:"to_lsn"`
	// FromTime and ToTime bound the times that a replay can request. They come from past checkpoints, and are zero until one is old enough.
	FromTime time.Time `json:"from_time,omitzero"`
	ToTime   time.Time `json:"to_time,omitzero"`
	// Interrupted are the replays that can be resumed, the oldest first.
	Interrupted []*State `json:"interrupted,omitempty"`
	// Warnings say why a replay of the whole range may be incomplete. Only ReadWindow sets them.
	Warnings []string `json:"warnings,omitempty"`
	// Warning has the Warnings as one line.
	Warning string `json:"-"`

	entries  []checkpoint.Entry // the past checkpoints between From and To, oldest first
	earliest event.LSN          // of all past and saved checkpoints
}

// String describes the window in LSNs and times.
func (w *Window) String() string {
	switch {
	case !w.FromTime.IsZero():
		return fmt.Sprintf("%s, or with --since from %s to %s", w.lsns(), w.FromTime.Format(time.RFC3339), w.ToTime.Format(time.RFC3339))
	case len(w.entries) > 0:
		return fmt.Sprintf("%s; --since can begin at %s, once that time has come", w.lsns(), w.firstTime().Format(time.RFC3339))
	}
	return w.lsns() + "; no time in this range is known yet"
}

// lsns describes the window for somebody who has not asked for a time.
func (w *Window) lsns() string { return fmt.Sprintf("from %s to %s", w.From, w.To) }

// firstTime returns the earliest start that is a time. w must have entries.
func (w *Window) firstTime() time.Time {
	return w.entries[0].Time.Add(skew + time.Second - 1).Truncate(time.Second) // rounded up, because it is printed in seconds
}

// skew is how much the clocks of Postgres and of the bridge may differ.
const skew = time.Minute

// ReadWindow returns the WAL range that can currently be replayed.
func ReadWindow(ctx context.Context, db database.DB) (w *Window, err error) {
	const tableAdvice = "`walferry replay --from-table`" + fromTables
	err = withConnection(ctx, db, func(conn *pgx.Conn) error {
		p, err := read(ctx, db) // read the checkpoint first, so that it cannot be newer than the end of WAL read below
		if err != nil {
			return err
		}
		slot, server, err := readRetention(ctx, db, conn)
		if err != nil {
			return err
		}
		timelines, err := replication.ReadTimelines(ctx, pg.TargetOf(conn), server)
		if err != nil {
			return err
		}
		found := checkpoint.ServerState{Slot: slot.Name, SystemID: server.SystemID, Timelines: timelines, WALEnd: slot.SnapshotLSN}
		if w, err = p.window(slot.ConfirmedFlush, found); err != nil {
			return err
		}

		warn := func(text string) { w.warn(text + " (hint: " + tableAdvice + ")") }
		if err := p.warnOfLaterChanges(ctx, conn, db.Database.Publication, w.From, warn); err != nil {
			return err
		}
		p.warnOfRepair(timelines, w.From, warn)
		return w.markRunning(ctx, conn)
	})
	return w, bridge.Explain(db.Database.Name, replayError(&db, err, tableAdvice))
}

// readRetention returns the retention slot, and its server. It fails if the slot cannot be replayed.
func readRetention(ctx context.Context, db database.DB, conn *pgx.Conn) (slot *replication.Slot, server replication.Server, err error) {
	if slot, err = replication.ReadSlot(ctx, conn, db.Database.RetentionSlot()); err != nil {
		return nil, server, err
	}
	if server, err = replication.ReadServer(ctx, conn); err != nil {
		return nil, server, err
	}
	if err := slot.Check(server.Database); err != nil {
		return nil, server, err
	}
	if err := wal.CheckWAL(ctx, conn, slot.Name); wal.IsLost(err) {
		return nil, server, err
	}
	return slot, server, nil
}

func (w *Window) warn(text string) {
	w.Warnings = append(w.Warnings, text)
	w.Warning = "warning: " + strings.Join(w.Warnings, "; ")
}

// markRunning finds the replays that still have their temporary slot.
func (w *Window) markRunning(ctx context.Context, conn *pgx.Conn) (err error) {
	for _, s := range w.Interrupted {
		if s.Running, err = commands.ReplayRuns(ctx, conn, s.ID); err != nil {
			return err
		}
	}
	return nil
}

// withConnection calls do with a connection to the database. It fails if no WAL is retained for replays.
func withConnection(ctx context.Context, db database.DB, do func(*pgx.Conn) error) error {
	if db.Database.RetentionSlot() == "" {
		return errNoRetention
	}
	return db.PG.With(ctx, do)
}

// positions holds a database's data from the checkpoint topic: its checkpoints and the states of interrupted replays.
type positions struct {
	store   state.Store
	key     string
	values  map[string][]byte
	current *checkpoint.Checkpoint
}

// read loads the database's checkpoints and replay states from the checkpoint topic. It fails if there is no current checkpoint.
func read(ctx context.Context, db database.DB) (p *positions, err error) {
	p = &positions{store: db.Store, key: db.CheckpointKey()}
	if p.current, p.values, err = db.ReadCheckpoints(ctx); err == nil && p.current == nil {
		err = db.NoCheckpoint()
	}
	return p, err
}

// saved returns the checkpoint with a name.
func (p *positions) saved(name string) (*checkpoint.Checkpoint, error) {
	return savedIn(p.values, p.key, name)
}

// savedIn is commands.SavedCheckpoint for a name that may be meant as a time, such as 2h or 2026-01-31.
func savedIn(values state.Values, key, name string) (*checkpoint.Checkpoint, error) {
	saved, err := commands.SavedCheckpoint(values, key, name)
	beginsWithDigit := strings.IndexFunc(name, unicode.IsDigit) == 0
	if missing, ok := errors.AsType[*hint.Error](err); ok && beginsWithDigit {
		missing.Hint += ". A time is written as 45m or 2026-01-31T12:00:00Z, and as the start it needs --since"
	}
	return saved, err
}

// firstFrom returns the earliest checkpoint of the present cluster that is at or after an LSN, or nil.
func (p *positions) firstFrom(lsn event.LSN) (first *checkpoint.Checkpoint) {
	for _, c := range p.checkpoints() {
		if c.SystemID == p.current.SystemID && c.Pos >= lsn && (first == nil || c.Time.Before(first.Time)) {
			first = &c
		}
	}
	return first
}

// checkpoints returns the past, the current and the saved checkpoints. It leaves out a saved one that cannot be read.
func (p *positions) checkpoints() []checkpoint.Checkpoint {
	known := append(checkpoint.Index(p.values, p.key), *p.current)
	for _, name := range checkpoint.SavedNames(p.values, p.key) {
		if saved, err := commands.SavedCheckpoint(p.values, p.key, name); err == nil {
			known = append(known, *saved)
		}
	}
	return known
}

// window returns the WAL range that can be replayed. It begins at from, the LSN of the second slot that keeps WAL for replays.
// It ends no later than the current checkpoint.
func (p *positions) window(from event.LSN, found checkpoint.ServerState) (*Window, error) {
	left, err := p.current.CommonHistory(found)
	if err != nil {
		return nil, err
	}
	w := &Window{Slot: found.Slot, From: from, To: min(p.current.Pos, left)}
	for _, s := range statesIn(p.values, p.key) {
		if s.isKept(w, found) {
			w.Interrupted = append(w.Interrupted, s)
		}
	}
	w.earliest = slices.MinFunc(p.checkpoints(), func(a, b checkpoint.Checkpoint) int { return cmp.Compare(a.Pos, b.Pos) }).Pos
	end := w.To
	for _, e := range slices.Backward(checkpoint.Index(p.values, p.key)) {
		if !e.On(found.SystemID, found.Timelines) || e.Pos > end { // an entry beyond a later one is in WAL that a restore has discarded
			continue
		}
		end = e.Pos
		if e.Pos >= from {
			w.entries = append(w.entries, e)
		}
	}
	slices.Reverse(w.entries)
	if len(w.entries) > 0 && w.firstTime().Before(time.Now()) {
		w.FromTime = w.firstTime()
		w.ToTime = slices.MaxFunc([]time.Time{w.FromTime, p.current.Time}, time.Time.Compare) // a quiet server has an old checkpoint
	}
	return w, nil
}

// laterChangesSQL describes what has happened to publication $1 and its tables $3 since transaction $2. A table that was created in the
// transaction that added it has no earlier rows.
const laterChangesSQL = `/* walferry:later-changes */
	select 'the publication was created or altered' from pg_catalog.pg_publication
	where pubname = $1 and age(xmin) between 1 and age($2::text::xid8::xid)
	union all
	select format('table %I.%I was added to the publication', nspname, relname)
	from pg_catalog.pg_publication p
	join pg_catalog.pg_publication_rel r on prpubid = p.oid
	join pg_catalog.pg_class c on c.oid = prrelid
	join pg_catalog.pg_namespace n on n.oid = relnamespace
	join pg_catalog.pg_type t on t.oid = reltype
	where pubname = $1 and nspname || '.' || relname = any($3) and age(r.xmin) between 1 and age($2::text::xid8::xid)
		and r.xmin <> t.xmin and r.xmin <> p.xmin`

// warnOfLaterChanges calls warn if the WAL after from may not yield all rows. Postgres decodes each change with the publication of its
// time, so it leaves out a row that was not published then, even if a repair has delivered it since.
func (p *positions) warnOfLaterChanges(ctx context.Context, conn *pgx.Conn, publication string, from event.LSN, warn func(string)) error {
	xid := p.nextXIDAt(from)
	if xid == 0 {
		return nil
	}
	tables := slices.Collect(maps.Keys(p.current.Membership))
	rows, _ := conn.Query(ctx, laterChangesSQL, publication, strconv.FormatUint(xid, 10), tables) // CollectRows returns the error
	changes, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return fmt.Errorf("look for changes of the publication: %w", err)
	}
	if len(changes) > 0 {
		warn("the replay may lack rows from before " + finding.Some(changes))
	}
	return nil
}

// warnOfRepair calls warn if a command has published missing rows after from. It cannot know whether the WAL has them.
func (p *positions) warnOfRepair(timelines replication.Timelines, from event.LSN, warn func(string)) {
	repaired, ok := state.RepairedIn(p.values, p.key)
	if !ok || repaired.SystemID != p.current.SystemID {
		return
	}
	if _, end, shared := timelines.Bounds(repaired.Timeline); shared { // a promotion may have discarded the WAL after end
		repaired.LSN = min(repaired.LSN, end)
	}
	if !replication.Reached(from, repaired.LSN) {
		warn(fmt.Sprintf("the replay may lack rows that a repair or a backfill has published, most recently at %s", repaired.LSN))
	}
}

// nextXIDAt returns the xmax of the snapshot of the last checkpoint up to lsn. If all checkpoints are later, it uses the
// earliest. It returns 0 if none has a snapshot.
func (p *positions) nextXIDAt(lsn event.LSN) (xid uint64) {
	known := p.checkpoints()
	slices.SortFunc(known, func(a, b checkpoint.Checkpoint) int { return cmp.Compare(a.Pos, b.Pos) })
	for _, c := range known {
		_, xmax, ok := table.SnapshotLimits(c.Snapshot)
		if !ok || c.SystemID != p.current.SystemID {
			continue
		}
		if xid == 0 || c.Pos <= lsn {
			xid = xmax
		}
	}
	return xid
}

// put writes a named checkpoint to the checkpoint topic. A nil value deletes that checkpoint.
func (p *positions) put(ctx context.Context, name string, value []byte) error {
	return state.Put(ctx, p.store, checkpoint.SavedKey(p.key, name), value)
}

// historyFrom returns the last checkpoint up to a time, and all later ones.
func (w *Window) historyFrom(at time.Time, current *checkpoint.Checkpoint) (history []checkpoint.Entry) {
	for _, e := range append(w.entries, *current) {
		if !e.Time.After(at) {
			history = history[:0]
		}
		history = append(history, e)
	}
	return history
}

// entryAt returns the newest past checkpoint in w that was written at or before the given time, or nil if there is none.
func (w *Window) entryAt(at time.Time) (last *checkpoint.Entry) {
	for i := range w.entries {
		if !w.entries[i].Time.After(at) {
			last = &w.entries[i]
		}
	}
	return last
}
