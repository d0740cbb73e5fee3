// Package database has what the bridge and every command need to work with one database: its settings, its broker, its store and its source.
// It chooses none of them: wiring.Process.Open does. Passwords and certificates are read for each connection, because they may have been rotated.
package database

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/debezium"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/state/filestate"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// DB is one database with its broker, store and source. It holds no connection, and may be copied. PG, Broker, Store and Letters have
// the Settings that they were opened with: see Reopen.
type DB struct {
	Settings
	PG      pg.Server
	Broker  broker.Broker
	Store   state.Store   // nil without checkpoints
	Letters state.Letters // nil without a place for dead letters
	// Sidecar has the checkpoint of a slot that is published to a file without a Store. Otherwise it is "".
	Sidecar filestate.File

	// NewSource returns the source for the tables that a DB has now. Call Source.
	NewSource func(DB) source.Source
	// Owners has one source of each kind. Any of them may have written the stored values, because a database can change its source.
	Owners []source.Owner
	// ReadDeployment returns the facts about the deployment that has the name or the slot of a DB. Call Compare.
	ReadDeployment func(context.Context, DB, *pgx.Conn) (configchange.Deployment, error)
	// Process has opened the DB. Call Reopen or OpenEntry.
	Process Opener
	// Classify returns the class of an error of a sink or a store, and a hint for the operator. ok is false for other errors.
	Classify func(err error) (class sink.Class, hint string, ok bool)

	memory *history.Memory // set by Remember
}

// Opener opens the entries of one process.
type Opener interface{ Open(Settings) DB }

// Source returns where the bridge gets its events. It connects to nothing.
func (db DB) Source() source.Source { return db.NewSource(db) }

// Reopen returns db with changed settings. Its broker, its store and its source are new, so they use those settings too.
func (db DB) Reopen(change func(*Settings)) DB {
	settings := db.Settings
	change(&settings)
	return db.Process.Open(settings)
}

// OpenEntry returns another entry of db.File, as a part of the work on db.
func (db DB) OpenEntry(entry config.Database) DB {
	settings := SettingsOf(db.File, entry, db.Log)
	settings.Tracer = db.Tracer
	settings.Use = db.Use
	settings.IdleOwner = db.IdleOwner
	return db.Process.Open(settings)
}

// NewReader returns a reader of the broker's topics, or nil if the broker cannot be read back.
func (db DB) NewReader(ctx context.Context, p broker.Patience) (broker.Reader, error) {
	if b, ok := db.Broker.(broker.Readable); ok {
		return b.NewReader(ctx, p)
	}
	return nil, nil
}

// describeSQL describes columns of table $1.$2. $3 are their names, $4 and $5 the types that they had when a row was written. It follows
// domains and arrays down to a plain type. It takes no lock on the table, and needs no right on it.
const describeSQL = `
with recursive wanted(name, type, modifier, n, is_array, depth) as (
		select *, false, 0 from unnest($3::text[], $4::oid[], $5::int[]) with ordinality
	union all
		select name, case typtype when 'd' then typbasetype else typelem end, greatest(modifier, typtypmod), n,
			is_array or typtype <> 'd', depth + 1
		from wanted join pg_type t on t.oid = type where typtype = 'd' or typcategory = 'A'
)
select distinct on (n) coalesce(t.typname::text, ''), modifier, is_array,
	array(select enumlabel::text from pg_enum where enumtypid = type order by enumsortorder),
	a.attnotnull or declared.typnotnull, coalesce(pg_catalog.pg_get_expr(adbin, 0), '')
from wanted
left join pg_type t on t.oid = type
left join pg_attribute a on attname = name and attrelid = (
	select c.oid from pg_class c join pg_namespace s on s.oid = relnamespace where nspname = $1 and relname = $2)
left join pg_type declared on declared.oid = atttypid
left join pg_attrdef on adrelid = attrelid and adnum = attnum and attgenerated = ''
order by n, depth desc`

// describe is a debezium.Catalog. It reads the catalog as it is now, which may be later than the row was written.
func (db DB) describe(ctx context.Context, l *decode.Layout) ([]debezium.Column, error) {
	columns, _ := debezium.Assume(l)
	table := l.Schema + "." + l.Table
	if db.Offline {
		db.Log.Warn().Str("table", table).Msg("without Postgres, types, NOT NULL and defaults in Debezium's schemas are assumed")
		return columns, nil
	}
	names, types, modifiers := make([]string, len(columns)), make([]uint32, len(columns)), make([]int32, len(columns))
	for i, t := range l.Types {
		names[i], types[i], modifiers[i] = l.Columns[i].Name, t.OID, t.Modifier
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var gone []string
	err := db.PG.With(ctx, func(conn *pgx.Conn) error {
		// These settings decide how a default is printed.
		if _, err := conn.Exec(ctx, "begin; set local DateStyle = ISO; set local TimeZone = UTC; set local IntervalStyle = postgres"); err != nil {
			return err
		}
		defer func() { _, _ = conn.Exec(ctx, "rollback") }() // or else a pooler closes its session
		var c debezium.Column
		var notNull *bool
		i := 0
		args := []any{l.Schema, l.Table, names, types, modifiers}
		targets := []any{&c.Type, &c.Modifier, &c.Array, &c.Labels, &notNull, &c.Default}
		_, err := searchpath.ForEachRow(ctx, conn, describeSQL, args, targets, func() error {
			c.NotNull = columns[i].NotNull
			if notNull != nil {
				c.NotNull = *notNull
			} else if types[i] != 0 {
				gone = append(gone, names[i])
			}
			columns[i], i = c, i+1
			return nil
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the definition of table %s: %w", table, err)
	}
	if len(gone) > 0 {
		db.Log.Warn().Str("table", table).Strs("columns", gone).
			Msg("the table or these columns were dropped or renamed after rows were written: NOT NULL and defaults in Debezium's schemas are assumed")
	}
	return columns, nil
}

// NoCheckpointError reports that the store has no checkpoint for a replication slot.
type NoCheckpointError struct {
	Place, Key string
}

func (e *NoCheckpointError) Error() string {
	return fmt.Sprintf("%s has no checkpoint %s: it is not known what was published from this slot", e.Place, e.Key)
}

// NoCheckpoint returns a *NoCheckpointError for the slot of db.Database.
func (db DB) NoCheckpoint() error {
	if db.Store == nil {
		return state.ErrNone
	}
	return &NoCheckpointError{db.Store.Place(), db.CheckpointKey()}
}

// PrepareCheckpoints makes sure that checkpoints can be written; call it before creating the slot. If it creates the checkpoint topic, it reports
// that through the did callback.
func (db DB) PrepareCheckpoints(ctx context.Context, systemID string, did func(string)) error {
	if db.Store != nil {
		return db.Store.Prepare(ctx, systemID, did)
	}
	return nil
}

// ReadCheckpoint returns the checkpoint of the database, nil if there is none. It does not fence the writer of the checkpoint.
func (db DB) ReadCheckpoint(ctx context.Context) (*checkpoint.Checkpoint, error) {
	c, _, err := db.ReadCheckpoints(ctx)
	return c, err
}

// ReadCheckpoints returns the database's checkpoint, or nil if there is none, and all of the slot's values in the checkpoint topic, by key.
func (db DB) ReadCheckpoints(ctx context.Context) (c *checkpoint.Checkpoint, values map[string][]byte, err error) {
	if db.Store == nil {
		return nil, nil, state.ErrNone
	}
	values, err = db.Store.Read(ctx)
	if value := values[db.CheckpointKey()]; err == nil && value != nil {
		c, err = checkpoint.Parse(value)
	}
	return c, values, err
}

// ReadProgress is ReadCheckpoints for what works with dead letters and decisions, with any source. See source.Source.Passed.
func (db DB) ReadProgress(ctx context.Context) (*checkpoint.Checkpoint, state.Values, error) {
	_, values, err := db.ReadCheckpoints(ctx)
	if err != nil {
		return nil, values, err
	}
	c, err := db.Source().Passed(values)
	return c, values, err
}

// Connections counts connections to Postgres. It includes walsenders, which older minor versions count against the limit of a role.
// It leaves out a catch-up, which takes only connections that are free.
type Connections struct {
	Rest    int // of a leader between its tasks
	Peak    int // of a leader whose tasks all run at once
	Standby int // of an instance that waits
}

// commandConnections is what a command adds. `walferry prune` needs one more, but the leader's audit gives way to it.
const commandConnections = 3

// Limit returns how many connections Postgres must allow for a leader, a standby and a command.
func (c Connections) Limit() int { return c.Peak + c.Standby + commandConnections }

// Plus returns the sum of c and other.
func (c Connections) Plus(other Connections) Connections {
	return Connections{Rest: c.Rest + other.Rest, Peak: c.Peak + other.Peak, Standby: c.Standby + other.Standby}
}

// Connections returns the connections that `walferry run` opens for db: with its dsn, and with state.dsn.
func (db DB) Connections() (own, elsewhere Connections) {
	own.Rest = db.sessionConnections()
	own.Peak = own.Rest + db.taskConnections()
	own.Standby = 2 // one waits for the source, and one is the guard's
	if _, inPostgres := db.Store.(state.Tables); !inPostgres {
		return own, elsewhere
	}
	// Each instance follows the store on one connection, which also stores dead letters. The leader has another for checkpoints, and at times
	// one that reads the dead letters.
	store := Connections{Rest: 2, Peak: 3, Standby: 1}
	if !db.State.Elsewhere() {
		return own.Plus(store), elsewhere
	}
	store.Peak += 2 // the reads that taskConnections counts
	return own, store
}

// sessionConnections returns how many connections the source holds while it publishes.
func (db DB) sessionConnections() int {
	switch {
	case !db.ReadsTables:
		return 2 // the walsender, and the watch of the slot
	case db.Database.Poll.Notify == "":
		return 3 // the reader, the writer of the progress, and the guard
	}
	return 4 // also the listener
}

// taskConnections returns how many connections the tasks beside a session may have at one time.
func (db DB) taskConnections() int {
	// Each of these includes one connection for a short read, such as that of the store or of the server's timelines.
	const (
		check  = 2 // before a session or a reload, or of the guard
		upkeep = 3 // the audit, keep and the release of rows to other readers, which take turns
	)
	n := check + upkeep
	if db.Database.Audit {
		n++ // its lock
	}
	if db.Database.RetentionSlot() != "" {
		n++
	}
	if looksUpRows := !db.ReadsTables && slices.ContainsFunc(db.Database.Sources(), hasClaimChecks); looksUpRows {
		n++
	}
	return n
}

func hasClaimChecks(r *config.Routing) bool {
	return r.OnPoisonKind[string(route.TooLarge)] == config.ClaimCheck
}

// ReadPause returns the pause of the database, or nil.
func (db DB) ReadPause(ctx context.Context) (*state.Pause, error) {
	return state.ReadPause(ctx, db.Store, db.CheckpointKey())
}

// PeekPause is ReadPause for a report. It also returns nil if the store does not answer soon.
func (db DB) PeekPause(ctx context.Context) *state.Pause {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	p, _ := db.ReadPause(ctx) // the report says elsewhere that the store cannot be read
	return p
}

// PeekHold says who holds the source. It returns nil if Postgres does not tell soon.
func (db DB) PeekHold(ctx context.Context) *source.Hold {
	ctx, cancel := context.WithTimeout(ctx, 4*time.Second)
	defer cancel()
	var hold source.Hold
	err := db.PG.With(ctx, func(conn *pgx.Conn) (err error) {
		hold, err = db.Source().Hold(ctx, conn)
		return err
	})
	if err != nil {
		return nil
	}
	return &hold
}

// Publishing returns the configuration of a sink for events from the WAL.
func (db DB) Publishing() broker.Config {
	routes := db.RouteConfig()
	if !db.Offline && !db.ReadsTables { // otherwise the row was just read
		routes.Gone = (&claims{o: db, lock: make(chan struct{}, 1)}).gone
	}
	return broker.Config{
		Config: sink.Config{Route: routes, MaxBuffered: db.Limits().Buffered},
		Screen: slices.ContainsFunc(db.Database.Sources(), func(r *config.Routing) bool { return r.Policy(route.Refused) == config.DeadLetter }),

		Waiting: db.logWaiting,
		Sources: db.Database.Sources(),
	}
}

// PublishingRows is Publishing for rows that are read from the outbox tables. Their records say so, and have no position.
func (db DB) PublishingRows() broker.Config {
	cfg := db.Publishing()
	cfg.Route.Gone = nil
	cfg.Route.PositionHeader, cfg.Route.Headers = "", []route.Header{{Key: event.HeaderSource, Value: []byte(event.SourceTable)}}
	return cfg
}

// logWaiting is the broker.Config.Waiting of every sink.
func (db DB) logWaiting(why string) {
	if why != "" {
		db.Log.Warn().Str("reason", why).Msg(db.Sink.Name() + " does not take an event, waiting until it does")
	}
}

// Align makes checkpoint c comparable with the publication p, by the stored values: see history.Memory.Align and AcceptReplaced.
func (db DB) Align(ctx context.Context, values state.Values, c *checkpoint.Checkpoint, p *replication.Publication) error {
	db = db.Remember(values)
	db.memory.Align(c, p)
	return db.AcceptReplaced(ctx, c.Membership, p, func(oid uint32, name string) bool {
		counts, _ := audit.StoredCounts(values, db.CheckpointKey()) // totals that cannot be read check no table
		return counts.BeganNew(oid, name)
	})
}

// AcceptReplaced updates was for each name under a pattern that has passed to another table without a gap. docs/adr/0019 has the rule. beganNew
// is audit.Counts.BeganNew. It connects only if a name has passed.
func (db DB) AcceptReplaced(ctx context.Context, was replication.Membership, p *replication.Publication, beganNew func(uint32, string) bool) error {
	replacements := db.Memory().Replacements(was, p)
	if len(replacements) == 0 {
		return nil
	}
	newTables := db.Memory().NewTables(p)
	return db.PG.With(ctx, func(conn *pgx.Conn) error {
		if err := SetForCatalog(ctx, conn); err != nil {
			return err
		}
		for _, r := range replacements {
			getsTotals := newTables[r.OID] != "" && len(p.Names) < audit.MaxTables
			harmless, err := db.leavesNoGap(ctx, conn, r, getsTotals || beganNew(r.OID, r.Name))
			if !harmless { // it may have been dropped again meanwhile, and then counts like any dropped table
				harmless, _ = isDropped(ctx, conn, r.OID) // if this fails, the first result holds
			}
			if harmless {
				was[r.Name] = p.Membership[r.Name]
			} else if err != nil {
				return fmt.Errorf("check table %s, which has replaced another: %w", r.Name, err)
			}
		}
		return nil
	})
}

// leavesNoGap judges one replacement. counted says that the totals of the table, if the audit is on, begin with its first event.
func (db DB) leavesNoGap(ctx context.Context, conn *pgx.Conn, r history.Replacement, counted bool) (bool, error) {
	formerIsGone, err := isDropped(ctx, conn, r.Former)
	switch {
	case err != nil:
		return false, err
	case r.Renamed:
		return formerIsGone || r.FormerRenamed, nil
	case !formerIsGone:
		return false, nil
	}
	schema, name, _ := strings.Cut(r.Name, ".")
	successor := replication.Table{Schema: schema, Name: name}
	if counted && db.Database.Audit && !db.Database.SkipReplicated {
		patterns := db.Database.Patterns
		entry := patterns[slices.IndexFunc(patterns, func(p config.Outbox) bool { return db.Table(p).Matches(schema, name) })]
		entry.Table = r.Name
		audited, err := AuditTables(db.Settings, []config.Outbox{entry})[0].ShowsUnsent(ctx, conn)
		if err != nil {
			return false, err
		}
		if audited { // the audit cannot see deleted rows
			return table.KeepsEarlyRows(ctx, conn, db.Database.Publication, successor)
		}
	}
	return table.FollowedPublication(ctx, conn, db.Database.Publication, successor)
}

func isDropped(ctx context.Context, conn *pgx.Conn, oid uint32) (dropped bool, err error) {
	err = conn.QueryRow(ctx, `/* walferry:dropped */ select not exists (select from pg_catalog.pg_class where oid = $1)`, oid).Scan(&dropped)
	return dropped, err
}

// All connections of an entry go to one server. Of several primaries, that is the one on the checkpoint's timeline.
// The latest timeline must not win by itself, because a standby server may be promoted for a drill.

// ChooseServer is pg.Server.Choose.
func (db DB) ChooseServer(ctx context.Context, choice *pg.Choice, all pg.Target, last pg.Answer) (pg.Answer, error) {
	inquiry := choice.Ask(ctx, all, last.Host)
	first, found := inquiry.First(func(a pg.Answer) bool { return a.Primary || a.Host == last.Host && a.IsBusy() })
	if !found || first.IsBusy() {
		return first, nil
	}
	if !db.CheckpointDecides() { // only this process knows which server it has read
		latest := choice.Latest()
		if newer, found := inquiry.First(func(a pg.Answer) bool { return a.Primary && !a.Timeline.Before(latest) }); found {
			return newer, nil
		}
		return first, nil
	}
	if inquiry.EndsSoon() && hasOnePrimary(inquiry.All().Unrecalled()) {
		return first, nil
	}

	history, err := db.History(ctx)
	if err != nil {
		return chooseWithoutHistory(inquiry.All(), first, last)
	}
	if !history.Timeline.Comparable(first.Timeline) {
		return first, nil
	}
	wasOnIt := func(a pg.Answer) bool { return history.Check(ctx, all.Only(a.Host), a.Timeline) == nil }
	isOnIt := func(a pg.Answer) bool { return a.Timeline == history.Timeline && wasOnIt(a) }
	if current, found := inquiry.First(isOnIt); found {
		return current, nil
	}
	successors := slices.DeleteFunc(inquiry.All().Primaries(), func(a pg.Answer) bool {
		return !history.Timeline.Before(a.Timeline) || !wasOnIt(a)
	})
	answers := inquiry.All()
	latest := choice.Latest()
	hasMissedPromotion := !latest.Comparable(history.Timeline) || latest.Before(history.Timeline)
	if hasMissedPromotion { // it may have been that of a host which this process knows as a standby server
		answers = answers.Unrecalled()
	}
	busy, mayBeOnIt := answers.Busy()
	switch {
	case mayBeOnIt && len(successors) > 0:
		return pg.Answer{}, &pg.UndecidedError{Full: busy, Later: successors[0]}
	case mayBeOnIt:
		return busy, nil
	case len(successors) == 0: // only old primaries answer, which a session refuses
		return first, nil
	case len(successors) == 1:
		return successors[0], nil
	}
	return pg.Answer{}, successors.TwoPrimaries()
}

func hasOnePrimary(all pg.Answers) bool {
	_, mayHideOne := all.Busy()
	return len(all.Primaries()) == 1 && !mayHideOne
}

// chooseWithoutHistory is for a checkpoint that cannot be read now. It takes no side between two primaries.
func chooseWithoutHistory(all pg.Answers, first, last pg.Answer) (pg.Answer, error) {
	isUnchanged := first.Host == last.Host && first.Timeline == last.Timeline
	if two := all.TwoPrimaries(); two != nil && !isUnchanged {
		return pg.Answer{}, two
	}
	return first, nil
}

// ReadSidecar returns the checkpoint in db.Sidecar. It returns nil if there is none, or if that
// says nothing about the database of conn: a database that was created again has a new publication.
func (db DB) ReadSidecar(ctx context.Context, conn *pgx.Conn) (*checkpoint.Checkpoint, error) {
	if db.Sidecar == "" || db.Sidecar.CheckWritable() != nil { // no bridge has kept it up to date
		return nil, nil
	}
	c, err := db.Sidecar.Read()
	if err != nil {
		return nil, hint.Errorf("let walferry's user read it. If it is damaged, and the slot was neither dropped nor advanced, delete it",
			"the checkpoint %s cannot be read: %v", db.Sidecar, err)
	}
	if c == nil {
		return nil, nil
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil || server.SystemID != c.SystemID {
		return nil, err
	}
	publication, _, err := replication.InspectPublication(ctx, conn, db.Database.Publication, nil)
	if errors.Is(err, replication.ErrNoPublication) {
		return nil, nil
	}
	if err != nil || !c.Membership.SamePublication(publication.Membership) {
		return nil, err
	}
	return c, nil
}

// CheckSidecar fails with a *replication.GapError if the slot does not continue the checkpoint in
// db.Sidecar. slot is nil if it does not exist. Read it first, because a bridge writes first.
func (db DB) CheckSidecar(ctx context.Context, conn *pgx.Conn, slot *replication.Slot) error {
	if slot != nil && slot.Active { // its reader may have a disk of its own
		return nil
	}
	c, err := db.ReadSidecar(ctx, conn)
	if err != nil {
		return err
	}
	return db.CompareSidecar(c, slot)
}

// CompareSidecar is CheckSidecar for a result of ReadSidecar.
func (db DB) CompareSidecar(c *checkpoint.Checkpoint, slot *replication.Slot) error {
	if c == nil || slot != nil && slot.ConfirmedFlush <= c.Pos {
		return nil
	}
	gap := &replication.GapError{Slot: db.Database.Slot, From: c.Pos}
	if slot == nil {
		gap.Reason = fmt.Sprintf("%s has a checkpoint, but the slot does not exist any more", db.Sidecar)
		return &sidecarGap{gap, "if the slot had another name, go back to that. " +
			"`walferry repair` publishes what the outbox tables still hold, and creates a new slot. To give up those events: `walferry init --accept-gap`"}
	}
	gap.To = slot.ConfirmedFlush
	gap.Reason = fmt.Sprintf("it is ahead of the checkpoint in %s; it was recreated, or somebody has advanced it", db.Sidecar)
	return &sidecarGap{gap, "`walferry repair` publishes what the outbox tables still hold. " +
		"Only if walferry 0.10.0, or a walferry that writes to another file or disk, has read the slot last, nothing is missing: " +
		"delete " + string(db.Sidecar) + " instead, because a repair would repeat events. To give up the events of the gap: `walferry run --accept-gap`"}
}

// sidecarGap is a gap with advice that works without a store.
type sidecarGap struct {
	*replication.GapError
	advice string
}

func (e *sidecarGap) Unwrap() error { return e.GapError }

// Class implements source.Classified.
func (e *sidecarGap) Class() (sink.Class, string) { return source.Gap, e.advice }

// SidecarStore returns a store that writes its checkpoints to db.Sidecar. It begins with c, which
// may be nil.
func (db DB) SidecarStore(c *checkpoint.Checkpoint) *filestate.Store {
	var value []byte
	if c != nil {
		value, _ = json.Marshal(c) // it was parsed from JSON
	}
	return filestate.NewStore(db.Sidecar, db.CheckpointKey(), value, func(err error) {
		db.Log.Warn().Err(err).Str("hint", "let walferry create files in that directory, or set `state: {store: postgres}`").
			Msg("no checkpoint can be kept beside sink.file, so a slot that is advanced or created again would go unnoticed")
	})
}

// WithSidecarStore returns db with a store, for a command that recovers its slot. It returns db
// itself if that has no Sidecar.
func (db DB) WithSidecarStore(ctx context.Context) (DB, error) {
	if db.Sidecar == "" {
		return db, nil
	}
	var c *checkpoint.Checkpoint
	err := db.PG.With(ctx, func(conn *pgx.Conn) (err error) {
		c, err = db.ReadSidecar(ctx, conn)
		return err
	})
	db.CommandStore = db.SidecarStore(c)
	db.Store = db.CommandStore
	db.Sidecar = ""
	return db, err
}

// CheckpointDecides reports whether the checkpoint can tell servers apart. In the database of the events, each server has its own.
func (db DB) CheckpointDecides() bool {
	isInside := db.State.Store == config.StorePostgres && !db.State.Elsewhere()
	return db.Store != nil && !isInside
}

// HistoryIn returns the History that values have.
func (db DB) HistoryIn(values state.Values) History {
	if !db.CheckpointDecides() {
		return History{}
	}
	src := db.Source()
	return History{Timeline: src.Timeline(values), Values: values, source: src}
}

// History reads the History. It fences nobody.
func (db DB) History(ctx context.Context) (History, error) {
	if !db.CheckpointDecides() {
		return History{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	values, err := db.Store.Read(ctx)
	if err != nil {
		return History{}, err
	}
	return db.HistoryIn(values), nil
}

// Remember returns db with the memory of earlier sources that is among the values of its store. Its decoders then read rows by that memory too.
func (db DB) Remember(values state.Values) DB {
	db.memory = history.New(db.Sources(), db.CheckpointKey())
	db.memory.Load(values)
	return db
}

// Recall is Remember for a caller that has not read the store. It does nothing if db has a memory.
func (db DB) Recall(ctx context.Context) (DB, error) {
	store := db.Store
	if db.memory != nil || store == nil {
		return db, nil
	}
	values, err := store.Read(ctx)
	return db.Remember(values), err
}

// RecallNow is Recall, and asks Postgres what the remembered tables are called now. The bridge may not have run since a rename.
func (db DB) RecallNow(ctx context.Context) (DB, error) {
	db, err := db.Recall(ctx)
	if err != nil {
		return db, err
	}
	return db, db.PG.With(ctx, func(conn *pgx.Conn) error {
		server, err := db.Source().ReadServer(ctx, conn)
		if err == nil {
			_, err = formerTables(ctx, db, conn, server.SystemID)
		}
		return err
	})
}

// Memory returns what db knows of earlier sources. Without Remember or Recall, that is only what the configuration says.
func (db DB) Memory() *history.Memory {
	if db.memory == nil {
		db = db.Remember(nil)
	}
	return db.memory
}

// Decoding is DecodeConfig for rows that may be older than the configuration: see Remember. If former is true and no message
// prefix is configured, it decodes those with config.FormerPrefix.
func (db DB) Decoding(former bool) decode.Config {
	cfg := db.DecodeConfig()
	cfg.History = db.Memory()
	if former && !db.Database.PrefixGiven && len(cfg.Messages) > 0 {
		cfg.Messages[0].Prefix = cmp.Or(cfg.Messages[0].Prefix, config.FormerPrefix)
	}
	return cfg
}

// OpenTables takes a snapshot of the database, and then calls Resolve in it, so that db has every table that the snapshot sees.
func (db *DB) OpenTables(ctx context.Context) (_ *table.Snapshot, tables *Resolved, _ error) {
	cfg, err := db.PG.Target(ctx)
	if err != nil {
		return nil, nil, err
	}
	open := table.Open
	if db.Pooled {
		open = table.OpenPooled
	}
	snapshot, err := open(ctx, cfg, "")
	if err != nil {
		return nil, nil, err
	}
	err = snapshot.With(func(conn *pgx.Conn) (err error) {
		tables, err = db.Resolve(ctx, conn)
		return err
	})
	if err != nil {
		snapshot.Close(ctx)
		return nil, nil, err
	}
	return snapshot, tables, nil
}
