package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// waitEvery is how often Await polls the slot.
const waitEvery = 250 * time.Millisecond

// Slot implements source.Source for a replication slot.
type Slot struct {
	Config replication.Config // without Conn
	// NotPolled, if not nil, fails if polling has rows that a new slot would not send.
	NotPolled func(context.Context, *pgx.Conn) error
	db        database.DB
}

// New returns the source of a database that reads the slot with the given name. It connects to nothing.
func New(db database.DB, name string) Slot {
	_, tables := db.Tables()
	return Slot{Config: replication.Config{Slot: name, Publication: db.Database.Publication, Tables: tables, LocalOnly: db.Database.SkipReplicated}, db: db}
}

// checkpoint reads the stored values, and fails if they have no checkpoint.
func (s Slot) checkpoint(ctx context.Context) (*checkpoint.Checkpoint, state.Values, error) {
	c, values, err := s.db.ReadCheckpoints(ctx)
	if err == nil && c == nil {
		err = s.db.NoCheckpoint()
	}
	return c, values, err
}

// Verify implements source.Source.
func (s Slot) Verify(ctx context.Context, conn *pgx.Conn) (m source.Moment, _ state.Values, _ error) {
	server, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return m, nil, err
	}
	publication, err := s.db.CheckPublication(ctx, conn, s.Config.Tables)
	if err != nil {
		return m, nil, err
	}
	look, err := s.look(ctx, conn, server)
	if err != nil {
		return m, nil, err
	}
	if err := look.ReadCheckpoint(ctx, s.db); err != nil {
		return m, nil, err
	}
	m = source.Moment{Snapshot: look.Slot.Snapshot, LSN: look.Slot.SnapshotLSN}
	return m, look.Values, s.agrees(ctx, look, publication)
}

// agrees completes a look that has its checkpoint. It fails unless a bridge could continue from there.
func (s Slot) agrees(ctx context.Context, look *Look, p *replication.Publication) error {
	if look.Unusable != nil {
		return explainDropped(look.Unusable, look.Checkpoint)
	}
	if look.Checkpoint == nil {
		return s.db.NoCheckpoint()
	}
	timelines, err := readTimelines(ctx, look.conn, look.server)
	if err != nil {
		return err
	}
	found, err := look.ReadEnd(ctx, timelines, p)
	if err != nil {
		return explainDropped(err, look.Checkpoint)
	}
	aligned := *look.Checkpoint
	aligned.Membership = maps.Clone(aligned.Membership)
	if err := s.db.Align(ctx, look.Values, &aligned, p); err != nil {
		return err
	}
	_, err = aligned.Resume(found)
	return err
}

// readTimelines remembers its result with conn, because it needs a replication connection. The history of one server's timeline never changes.
func readTimelines(ctx context.Context, conn *pgx.Conn, server replication.Server) (replication.Timelines, error) {
	known, key := conn.PgConn().CustomData(), fmt.Sprint("wal.timelines ", server.Timeline)
	if timelines, ok := known[key].(replication.Timelines); ok {
		return timelines, nil
	}
	timelines, err := replication.ReadTimelines(ctx, pg.TargetOf(conn), server)
	if err == nil {
		known[key] = timelines
	}
	return timelines, err
}

// look takes a look at a slot that can be streamed, and fails for any other.
func (s Slot) look(ctx context.Context, conn *pgx.Conn, server replication.Server) (*Look, error) {
	look, err := TakeLook(ctx, conn, server, s.Config.Slot)
	if err != nil {
		return nil, err
	}
	if look.Slot == nil {
		_ = look.ReadCheckpoint(ctx, s.db) // it only improves the hint
	}
	return look, explainDropped(look.Unusable, look.Checkpoint)
}

// explainDropped adds the cure to the error of a missing slot that has left a checkpoint.
func explainDropped(err error, left *checkpoint.Checkpoint) error {
	if left != nil && errors.Is(err, replication.ErrNoSlot) {
		return hint.Errorf("it was dropped: `walferry repair` publishes what it has not sent, and makes a new one", "%v", err)
	}
	return err
}

// staysFree reports whether the slot is free a moment later too. It is free briefly between two sessions of a bridge.
func (s Slot) staysFree(ctx context.Context, conn *pgx.Conn) bool {
	<-time.After(100 * time.Millisecond)
	hold, _ := s.Hold(ctx, conn) // the next look reports an error
	return hold.Holder == ""
}

// Await implements source.Source.
func (s Slot) Await(ctx context.Context, conn *pgx.Conn, m source.Moment, w source.Wait) error {
	if w.Progress != nil {
		w.Progress(0, 0)
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	if _, err := s.db.CheckPublication(ctx, conn, s.Config.Tables); err != nil { // or else the slot would pass rows
		return err
	}
	if err := s.AwaitMatches(ctx, conn, w); err != nil {
		return err
	}
	defer state.Hurry(ctx, s.db.Store)()
	lsn, first, over := m.LSN, event.LSN(0), time.After(w.Timeout)
	remind := w.Reminder()
	for {
		look, err := s.look(ctx, conn, server)
		if err != nil {
			return err
		}
		slot := look.Slot
		if passed, err := hasPassed(ctx, s.db, conn, slot, lsn); passed || err != nil {
			return err
		}
		if !slot.Active && w.WhileFree != nil {
			if err := w.WhileFree(); err != nil {
				return err
			}
		}
		if first == 0 {
			first = slot.Position()
			if !slot.Active && w.Say != nil && s.staysFree(ctx, conn) {
				w.Say(fmt.Sprintf("nobody reads slot %q: start `walferry run`. %s waits for it up to %s. If it is running, `walferry status` says why it has halted",
					slot.Name, w.Command, w.Timeout))
			}
		}
		if slot.Active {
			remind()
		}
		if w.Progress != nil {
			w.Progress(int64(slot.Position()-first)>>10, int64(lsn-first)>>10)
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-over:
			return timedOut(w, slot, lsn)
		case <-time.After(waitEvery):
		}
	}
}

// timedOut returns the error for a slot that has not confirmed lsn within Timeout.
func timedOut(w source.Wait, slot *replication.Slot, lsn event.LSN) error {
	next, who := "if `walferry status` says that it lags, wait until it has caught up, or raise --timeout", "a bridge reads it"
	if !slot.Active {
		next, who = "start `walferry run`, then run `walferry "+w.Command+"` again. If it is running, `walferry status` says why it has halted", "nobody reads it"
	}
	return hint.Errorf(next, "slot %q has not confirmed %s within %s, so the broker may not have all rows yet: it is at %s, %s before that, and %s",
		slot.Name, lsn, w.Timeout, slot.Position(), humanize.IBytes(uint64(lsn-slot.Position())), who)
}

// Target implements source.Source.
func (s Slot) Target() flow.Target {
	return flow.Target{
		Deployment: database.DeploymentOf(s.db), Slot: s.Config.Slot, Retention: s.db.Database.RetentionSlot(), Publication: s.Config.Publication,
		Connect: s.db.PG.Connect, Checkpoint: s.db.ReadCheckpoint, Patience: flow.Patience(s.db.Checkpoint.Interval),
	}
}

// RowUse implements source.Source. A slot records nothing in the table.
func (Slot) RowUse(t *config.Outbox) (order string, progress config.ProgressOptions) {
	return t.OrderColumn, config.ProgressOptions{}
}

// IsMissing reports whether err says that the publication or a table does not exist, or that the publication lacks a table.
func IsMissing(err error) bool {
	return match.Is(replication.ErrNoPublication, replication.ErrNoTable, replication.ErrUnpublished)(err)
}

// publicationBroke reports whether the publication may have left out rows of the tables that a checkpoint covers.
func publicationBroke(ctx context.Context, db database.DB, conn *pgx.Conn, values state.Values, c *checkpoint.Checkpoint) (bool, error) {
	_, tables := db.Tables()
	isNew := func(t replication.Table) bool { return c.Membership[t.Schema+"."+t.Name] == "" }
	p, err := db.CheckPublication(ctx, conn, slices.DeleteFunc(tables, isNew))
	if err != nil {
		if IsMissing(err) {
			return true, nil
		}
		return false, err
	}
	err = db.Align(ctx, values, c, p)
	return c.Membership.Changed(p.Membership) != "", err
}

// unpublishedWithRows returns the outbox tables that were written to, and that the publication lacks.
func unpublishedWithRows(ctx context.Context, db database.DB, conn *pgx.Conn) (names []string, _ error) {
	_, tables := db.Tables()
	missing, err := replication.Unpublished(ctx, conn, db.Database.Publication, tables)
	if err != nil {
		return nil, err
	}
	for _, t := range missing {
		written, err := wasWritten(ctx, conn, t)
		if err != nil {
			return nil, err
		}
		if written {
			names = append(names, t.Schema+"."+t.Name)
		}
	}
	return names, nil
}

// Inspect implements source.Source.
func (s Slot) Inspect(ctx context.Context, conn *pgx.Conn) (*source.Damage, error) {
	db := s.db
	server, err := s.ReadServer(ctx, conn)
	if err != nil {
		return nil, err
	}
	look, err := TakeLook(ctx, conn, server, s.Config.Slot)
	if err != nil {
		return nil, err
	}
	if err := look.Unsuitable(); err != nil {
		return nil, err
	}
	slot := look.Slot
	d := &source.Damage{HasSlot: slot != nil, Gap: look.Unusable != nil}
	if slot == nil && s.NotPolled != nil {
		if err := s.NotPolled(ctx, conn); errors.Is(err, source.ErrStillPolled) {
			return nil, err
		}
	}
	if db.Store == nil {
		switch err := db.CheckSidecar(ctx, conn, slot); {
		case match.Of[*replication.GapError](err):
			d.Cause = err
			d.Kind = flow.Gap
			d.Gap = true
			return d, nil
		case err != nil:
			return nil, err
		}
		return s.inspectWithoutStore(ctx, conn, d, look.Unusable)
	}
	if err := look.ReadCheckpoint(ctx, db); err != nil {
		return nil, err
	}
	stored := look.Checkpoint
	db = db.Remember(look.Values)
	if _, _, err := database.CheckSources(ctx, db, conn, server.SystemID); err != nil { // a table that was renamed is not missing
		return nil, err
	}
	if _, err := db.Resolve(ctx, conn); err != nil {
		return nil, err
	}
	d.Cause = New(db, s.Config.Slot).obstacle(ctx, look)
	if d.Cause == nil {
		return nil, nil
	}
	gap, isGap := errors.AsType[*replication.GapError](d.Cause)
	lacksCheckpoint := match.Of[*database.NoCheckpointError](d.Cause)
	if !isGap && !lacksCheckpoint && !IsMissing(d.Cause) && !d.Gap {
		return nil, d.Cause
	}
	d.Kind = flow.Gap
	if IsMissing(d.Cause) {
		d.Kind = flow.Gone
	}
	switch {
	case stored == nil:
		d.Unbounded = true
		if slot == nil {
			d.Kind = flow.NeverSetUp
		}
		if lacksCheckpoint && look.Unusable == nil {
			if d.MayAwaitAdoption, err = MayAwaitAdoption(ctx, db, conn); err != nil {
				return nil, err
			}
		}
	case stored.OfCluster(s.Config.Slot, server.SystemID) != nil:
		// Another server may be using the same checkpoint, unless that has come here inside a dump.
		if !KeepsStateInside(db) {
			return nil, stored.OfCluster(s.Config.Slot, server.SystemID)
		}
		d.Unbounded = true
		d.OtherCluster = true
		d.Kind = flow.Gone
	case isGap && (gap.OtherServer || gap.SlotIntact):
		return nil, d.Cause
	default:
		d.Continues = true
		d.Unbounded, err = publicationBroke(ctx, db, conn, look.Values, stored)
		if err == nil && !d.Unbounded && IsMissing(d.Cause) {
			d.Unpublished, err = unpublishedWithRows(ctx, db, conn)
		}
		if err != nil {
			return nil, err
		}
		d.Gap = d.Gap || isGap || d.Unbounded
		if !d.Gap {
			d.Kind = flow.Incomplete
		}
	}
	return s.explained(ctx, conn, d), nil
}

// obstacle is the error of Verify, for a look that has its checkpoint.
func (s Slot) obstacle(ctx context.Context, look *Look) error {
	publication, err := s.db.CheckPublication(ctx, look.conn, s.Config.Tables)
	if err != nil {
		return err
	}
	return s.agrees(ctx, look, publication)
}

// inspectWithoutStore completes d. unusable is why the slot cannot be streamed, or nil.
func (s Slot) inspectWithoutStore(ctx context.Context, conn *pgx.Conn, d *source.Damage, unusable error) (*source.Damage, error) {
	db := s.db
	if _, err := db.Resolve(ctx, conn); err != nil {
		return nil, err
	}
	_, tables := db.Tables()
	_, err := db.CheckPublication(ctx, conn, tables)
	if err != nil && !IsMissing(err) {
		return nil, err
	}
	d.Cause = cmp.Or(err, unusable)
	switch {
	case d.Cause == nil:
		return nil, nil
	case !d.HasSlot:
		d.Kind = flow.NeverSetUp
	case d.Gap:
		d.Kind = flow.Gap
	default:
		d.Kind = flow.Incomplete
	}
	return s.explained(ctx, conn, d), nil
}

// explained adds to d what its advice needs.
func (s Slot) explained(ctx context.Context, conn *pgx.Conn, d *source.Damage) *source.Damage {
	unpublished, ok := errors.AsType[*hint.Error](d.Cause)
	if ok && errors.Is(d.Cause, replication.ErrUnpublished) {
		d.Cause = &hint.Error{Reason: unpublished.Reason, Hint: "`walferry init` adds it. Or: " + unpublished.Hint, Err: unpublished.Err}
	}
	return database.NoteMigration(ctx, s.db, conn, d)
}

// KeepsStateInside reports whether the store consists of tables in the database of the events.
func KeepsStateInside(db database.DB) bool {
	tables, ok := db.Store.(state.Tables)
	if !ok {
		return false
	}
	_, _, elsewhere, err := tables.SQL()
	return err == nil && !elsewhere
}

// Removals implements source.Source.
func (s Slot) Removals(ctx context.Context, d source.Drop) ([]source.Removal, error) {
	conn, err := d.ConnectRole(ctx)
	if err != nil {
		return nil, err
	}
	publication, createdByInit, err := s.publicationRemovals(ctx, d)
	if err != nil {
		return nil, err
	}
	// An imported file names Debezium's slot, which may have the only copy of events whose rows are deleted.
	neverAdopted := d.HasNoState && looksForeign(s.Config.Slot, createdByInit)
	slots, err := s.slotRemovals(ctx, conn, d, neverAdopted)
	return append(slots, publication...), err
}

// slotRemovals returns those of the retention slot, and of the slot unless it was never adopted.
func (s Slot) slotRemovals(ctx context.Context, conn *pgx.Conn, d source.Drop, neverAdopted bool) (removals []source.Removal, _ error) {
	for _, name := range []string{s.Config.Slot, s.db.Database.RetentionName()} {
		slot, err := replication.ReadSlot(ctx, conn, name)
		if errors.Is(err, replication.ErrNoSlot) {
			continue
		}
		if err == nil {
			err = slot.Check(d.Server.Database)
		}
		if _, lost := errors.AsType[*replication.SlotLostError](err); err != nil && !lost {
			return nil, err
		}
		if slot.Active {
			return nil, hint.Errorf("stop `walferry run` first, every instance of it", "slot %q is in use by %s", name, slot.Holder)
		}
		if name == s.Config.Slot && neverAdopted {
			d.SayLast(fmt.Sprintf("slot %s stays, because nothing shows that walferry has used it. "+
				"It keeps WAL until its owner reads or drops it", name))
			continue
		}
		lost := fmt.Sprintf("events in the last %s of WAL may not be published yet, and will never be", humanize.IBytes(uint64(slot.ConfirmedLag())))
		if slot.ConfirmedLag() == 0 {
			lost = "events that are written from now on will not be published"
		}
		if name != s.Config.Slot {
			lost = "`walferry replay` cannot publish older events again"
		}
		drop := func(ctx context.Context) error { return DropSlot(ctx, conn, name) }
		removals = append(removals, source.Removal{What: "slot " + name, Lost: lost, Do: drop, Essential: true})
	}
	return removals, nil
}

// publicationRemovals has the publication if `walferry init` created it, the connected role owns it, and no other slot may need it.
func (s Slot) publicationRemovals(ctx context.Context, d source.Drop) (_ []source.Removal, created bool, _ error) {
	name := "publication " + pg.QuoteIdentifier(s.Config.Publication)
	var owned, shared bool
	err := d.Conn.QueryRow(ctx, `/* walferry:drop */ select coalesce(split_part(obj_description(oid, 'pg_publication'), chr(10), 1) = $2, false), pg_has_role(pubowner, 'USAGE'),
		exists(select from pg_catalog.pg_replication_slots where database = current_database() and slot_name not in ($3, $4))
		from pg_catalog.pg_publication where pubname = $1`,
		s.Config.Publication, database.CreatedByInit, s.Config.Slot, s.db.Database.RetentionName()).Scan(&created, &owned, &shared)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
	case err != nil:
		return nil, false, fmt.Errorf("read %s: %w", name, err)
	case !created:
		d.Say(name + " stays: `walferry init` did not create it")
	case shared:
		d.Say(name + " stays: another slot of the database may need it")
	case !owned:
		d.Say(name + " stays: it belongs to another role. With the --admin-dsn of `walferry init` it is dropped too")
	default:
		return []source.Removal{source.DropObject(d.Conn, name, "")}, created, nil
	}
	return nil, created, nil
}

// DropSlot drops a replication slot. It fails if the slot is in use.
func DropSlot(ctx context.Context, conn *pgx.Conn, name string) error {
	_, err := conn.Exec(ctx, "SELECT pg_catalog.pg_drop_replication_slot($1)", name)
	return err
}

// Hold implements source.Source.
func (s Slot) Hold(ctx context.Context, conn *pgx.Conn) (source.Hold, error) {
	slot, err := replication.ReadSlot(ctx, conn, s.Config.Slot)
	switch {
	case errors.Is(err, replication.ErrNoSlot):
		return source.Hold{}, nil
	case err != nil || !slot.Active:
		return source.Hold{}, err
	}
	return source.Hold{Holder: cmp.Or(slot.Holder, "pid "+slot.ActivePID), Turn: slot.ActivePID}, nil
}

// matchPatience limits the wait for the bridge to find a table. It looks for new ones at each WatchInterval.
const matchPatience = time.Minute

// AwaitMatches gives a running bridge time to find the new matches of a command, so that they have a streak and totals. It is no error if the
// bridge does not find one: the command then has no proof for that table.
func (s Slot) AwaitMatches(ctx context.Context, conn *pgx.Conn, w source.Wait) error {
	if len(s.db.Matches) == 0 || s.db.Store == nil {
		return nil
	}
	if lacks, err := s.lacksMatch(ctx, conn); !lacks {
		return err
	}
	defer state.Hurry(ctx, s.db.Store)()
	for end := time.Now().Add(min(w.Timeout, matchPatience)); time.Now().Before(end); wait.For(ctx, waitEvery) {
		if lacks, err := s.lacksMatch(ctx, conn); !lacks {
			return err
		}
		if hold, err := s.Hold(ctx, conn); hold.Holder == "" {
			return err
		}
	}
	return nil
}

// lacksMatch reports whether the bridge has yet to find a table that its own patterns match too.
func (s Slot) lacksMatch(ctx context.Context, conn *pgx.Conn) (bool, error) {
	c, values, err := s.checkpoint(ctx)
	if err != nil {
		return false, err
	}
	followed := delivery.Load(s.db, values).Tables
	memory := s.db.Remember(values).Memory()
	for name, m := range s.db.Matches {
		found := c.Membership[name] != "" && followed[name] != nil && followed[name].OID == m.OID
		if !found && memory.Expects(name) && !m.Dropped(ctx, conn) {
			return true, nil
		}
	}
	return false, nil
}

// Owns implements source.Source. The evidence is the checkpoint.
func (s Slot) Owns(ctx context.Context, conn *pgx.Conn, values state.Values) (bool, error) {
	if values[s.db.CheckpointKey()] == nil {
		return false, nil
	}
	c, err := checkpoint.Parse(values[s.db.CheckpointKey()])
	if err != nil {
		return false, err
	}
	server, _, err := replication.InspectServer(ctx, conn)
	switch {
	case err != nil:
		return false, err
	case c.SystemID != server.SystemID:
		return false, &source.ForeignError{Reason: "they are of the cluster with system identifier " + c.SystemID}
	case server.Timeline == 0:
		return false, replication.ErrInRecovery
	}
	slot, err := replication.ReadSlot(ctx, conn, s.Config.Slot)
	switch {
	case errors.Is(err, replication.ErrNoSlot):
		return inHistory(ctx, conn, server, c)
	case err != nil:
		return false, err
	}
	if err := slot.Check(server.Database); err != nil && !errors.As(err, new(*replication.SlotLostError)) {
		return false, &source.ForeignError{Reason: err.Error()}
	}
	if c.Timeline < server.Timeline { // the slot has survived a failover, which may have lost WAL
		return true, nil
	}
	return inHistory(ctx, conn, server, c)
}

// inHistory is Owns for a checkpoint of the server's cluster. A server that was made from a backup has the same system identifier, but lacks the later WAL.
func inHistory(ctx context.Context, conn *pgx.Conn, server replication.Server, c *checkpoint.Checkpoint) (bool, error) {
	found := checkpoint.ServerState{SystemID: server.SystemID}
	err := conn.QueryRow(ctx, `/* walferry:end */ select pg_current_wal_insert_lsn()`).Scan(&found.WALEnd)
	end := found.WALEnd
	if err == nil && c.Timeline != server.Timeline {
		if found.Timelines, err = replication.ReadTimelines(ctx, pg.TargetOf(conn), server); err == nil {
			end, err = c.CommonHistory(found)
		}
	}
	if errors.As(err, new(*replication.GapError)) || err == nil && c.Pos > end {
		return false, &source.ForeignError{Reason: "they are ahead of this server, which was restored or is a copy"}
	}
	return err == nil, err
}

// Proof implements source.Source. The evidence is the stored streak.
func (s Slot) Proof(ctx context.Context) (source.Proof, error) {
	if s.db.Store == nil {
		return source.Proof{}, nil
	}
	values, err := s.db.Store.Read(ctx)
	if err != nil {
		return source.Proof{}, err
	}
	return s.ProofAfter(ctx, values, "")
}

// ProofAfter implements source.Source.
func (s Slot) ProofAfter(_ context.Context, values state.Values, passed string) (source.Proof, error) {
	return source.Proof{Values: values, Passed: passed, Polled: state.ProgressCopyKey.In(values, s.db.CheckpointKey()) != nil}, nil
}

// Withheld implements source.Source. The slot sends each row.
func (Slot) Withheld(context.Context) (map[string]string, error) { return nil, nil }

// AwaitProof implements source.Source. The streak covers only what the bridge has passed, so it always waits for all rows.
func (s Slot) AwaitProof(ctx context.Context, conn *pgx.Conn, w source.Wait, _ bool) (now source.Moment, p source.Proof, err error) {
	if err := s.AwaitMatches(ctx, conn, w); err != nil {
		return now, p, err
	}
	if now, _, err = verifyComplete(ctx, s.db, conn, w); err != nil {
		return now, p, err
	}
	if now.Snapshot == "" {
		return now, p, hint.Errorf("connect to the primary", "the server returned no transaction snapshot")
	}
	if err := halt.AwaitBridge(ctx, s.db, conn, now, w); err != nil {
		return now, p, err
	}
	_, values, err := verifyComplete(ctx, s.db, conn, w) // somebody other than the bridge may have advanced the slot
	if err == nil {
		p, err = s.ProofAfter(ctx, values, now.Snapshot)
	}
	return now, p, err
}

// verifyComplete is Verify. It also fails while an accepted gap is not recovered, or the bridge has another configuration.
func verifyComplete(ctx context.Context, db database.DB, conn *pgx.Conn, w source.Wait) (source.Moment, state.Values, error) {
	now, values, err := db.Source().Verify(ctx, conn)
	if errors.Is(err, state.ErrNone) {
		err = hint.Errorf("set checkpoint.topic, or delete old rows yourself", "without checkpoints it is not known whether the slot has skipped rows")
	}
	if err != nil {
		return now, nil, err
	}
	if err := source.CheckGaps(values, db.CheckpointKey()); err != nil && !w.DespiteGaps {
		return now, nil, err
	}
	c, err := checkpoint.Parse(values[db.CheckpointKey()])
	for _, t := range db.Database.Outbox {
		if err == nil && c.Membership[t.Table] == "" && !db.Matches[t.Table].Dropped(ctx, conn) {
			err = hint.Errorf("reload or restart `walferry run` with this configuration. If the table has older rows, `walferry repair` then publishes them", "the bridge does not publish table %s yet", t.Table)
		}
	}
	return now, values, err
}

// Passed implements source.Source.
func (s Slot) Passed(values state.Values) (*checkpoint.Checkpoint, error) {
	value := values[s.db.CheckpointKey()]
	if value == nil {
		return nil, nil
	}
	return checkpoint.Parse(value)
}

// Writer implements source.Source. It is the system identifier.
func (s Slot) Writer(values state.Values) string {
	c, _ := s.Passed(values) // a checkpoint that cannot be read names no writer
	if c == nil {
		return ""
	}
	return c.SystemID
}

// ReadServer implements source.Source.
func (Slot) ReadServer(ctx context.Context, conn *pgx.Conn) (replication.Server, error) {
	return replication.ReadServer(ctx, conn)
}

// Status implements source.Source.
func (s Slot) Status(ctx context.Context, running *monitor.Status) (status source.Status, err error) {
	look := &status.Look
	err = s.db.PG.With(ctx, func(conn *pgx.Conn) error {
		slot, err := ReadOwnSlot(ctx, conn, s.Config.Slot)
		if err != nil {
			look.Dropped = errors.Is(err, replication.ErrNoSlot) && s.hadSlot(ctx)
			return err
		}
		s.Target().AcceptCheckpoint(ctx, slot)
		status.Slot = statusOf(slot)
		look.Invalidated = status.Slot.Lost()
		look.Holder = status.Slot.Holder
		look.WAL = slot.ConfirmedLag()
		look.Waits = look.WAL > 0
		if look.Invalidated {
			return nil
		}
		untold := running == nil || running.Progress == nil
		holderUnjudged := !untold && slot.Active && running.Progress.Blank()
		if untold || holderUnjudged {
			s.Target().Observe(ctx, conn, slot, look)
		}
		return addRisks(ctx, conn, slot, running, &status)
	})
	return status, err
}

// ReadOwnSlot reads a slot, which may be lost. It fails if the slot is not one that walferry makes for this database.
func ReadOwnSlot(ctx context.Context, conn *pgx.Conn, name string) (*replication.Slot, error) {
	slot, err := replication.ReadSlot(ctx, conn, name)
	if err != nil {
		return nil, err
	}
	var database string
	if err := conn.QueryRow(ctx, "/* walferry:database */ select current_database()").Scan(&database); err != nil {
		return nil, err
	}
	if foreign := slot.Check(database); match.Of[*hint.Error](foreign) {
		return nil, foreign
	}
	return slot, nil
}

func statusOf(s *replication.Slot) *source.SlotStatus {
	status := &source.SlotStatus{
		Name: s.Name, Active: s.Active, WALStatus: s.WALStatus, InvalidationReason: s.InvalidationReason,
		RestartLSN: s.RestartLSN.String(), ConfirmedFlushLSN: s.ConfirmedFlush.String(),
		RestartLagBytes: s.RestartLag(), ConfirmedLagBytes: s.ConfirmedLag(), SafeWALSizeBytes: s.SafeWALSize,
	}
	if s.Active {
		status.Holder = s.Holder
	}
	return status
}

// hadSlot reports whether a checkpoint shows that the slot has existed.
func (s Slot) hadSlot(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	c, _ := s.db.ReadCheckpoint(ctx) // without an answer, only the missing slot is reported
	return c != nil
}

// addRisks adds the room of a slot, and the transaction that holds it back. Only a running bridge, which may be nil, knows their trends.
func addRisks(ctx context.Context, conn *pgx.Conn, slot *replication.Slot, running *monitor.Status, status *source.Status) (err error) {
	watched := cmp.Or(running, &monitor.Status{})
	room := flow.RoomOf(slot)
	if room != nil && watched.Room != nil && watched.Room.Left > 0 {
		room.Seconds = watched.Room.Seconds * float64(room.Left) / float64(watched.Room.Left)
	}
	oldest, err := flow.HeldBackBy(ctx, conn, slot)
	if oldest != nil && watched.HeldBackBy != nil && watched.HeldBackBy.XID == oldest.XID {
		oldest.Seconds = max(oldest.Seconds, watched.HeldBackBy.Seconds)
	}
	status.Room = room
	status.HeldBackBy = oldest
	return err
}

// Timeline implements source.Source.
func (s Slot) Timeline(values state.Values) pg.Timeline {
	c, _ := s.Passed(values) // a session reports a checkpoint that cannot be read
	if c == nil {
		return pg.Timeline{}
	}
	return pg.Timeline{SystemID: c.SystemID, ID: c.Timeline}
}

// CheckTimeline implements source.Source. It may open a replication connection.
func (s Slot) CheckTimeline(ctx context.Context, values state.Values, cfg pg.Target, server pg.Timeline) error {
	stored := s.Timeline(values)
	isCommonToAll := stored.ID == 1
	if !stored.Comparable(server) || isCommonToAll {
		return nil
	}
	history, err := replication.ParseTimelines(server.ID, "")
	if !server.Before(stored) { // only its history tells
		history, err = replication.ReadTimelines(ctx, cfg, replication.Server{SystemID: server.SystemID, Timeline: server.ID})
	}
	if err != nil {
		return nil //nolint:nilerr // a session needs the same connection, and reports the error
	}
	c, _ := s.Passed(values)
	_, err = c.CommonHistory(checkpoint.ServerState{
		Slot: s.Config.Slot, SystemID: server.SystemID, Timelines: history, WALEnd: math.MaxUint64, Membership: c.Membership,
	})
	return err
}

// IsOldPrimary reports whether err says that the server is of the checkpoint's cluster, but was never on its timeline.
func IsOldPrimary(err error) bool {
	return match.When(func(e *replication.GapError) bool { return e.OtherServer && !e.OtherCluster })(err)
}

// Copy makes a copy of the slot with that name. Call Seek, Start and Run next. From Start on, conn belongs to the Copy.
func (s Slot) Copy(ctx context.Context, conn *pgx.Conn, name string, cfg decode.Config) (_ *Copy, err error) {
	s.Config.Copy = name
	if s.Config.Conn, err = s.db.PG.Target(ctx); err != nil {
		return nil, err
	}
	stream, err := replication.Open(ctx, s.Config, conn)
	if err != nil {
		return nil, err
	}
	receive := func(context.Context) (*replication.Message, error) { return stream.Receive() }
	return &Copy{Loop{Stream: stream, Decoder: NewDecoder(stream, cfg), Receive: receive}, s, conn}, nil
}

// Counts implements source.Source. A row is visible before the bridge gets it, so the bridge has to pass the present moment.
func (s Slot) Counts(ctx context.Context, conn *pgx.Conn, w source.Wait, passed bool) (audit.Counts, error) {
	if passed {
		now, _, err := s.Verify(ctx, conn)
		if err == nil {
			err = halt.AwaitBridge(ctx, s.db, conn, now, w)
		}
		if err != nil {
			return audit.Counts{}, err
		}
	} else if err := s.AwaitMatches(ctx, conn, w); err != nil {
		return audit.Counts{}, err
	}
	for attempt := 1; ; attempt++ {
		_, values, err := s.Verify(ctx, conn)
		if err != nil {
			return audit.Counts{}, err
		}
		counts, err := audit.StoredCounts(values, s.db.CheckpointKey())
		if !errors.Is(err, audit.ErrIncomplete) || attempt == 5 {
			return counts, err
		}
		wait.For(ctx, waitEvery)
	}
}
