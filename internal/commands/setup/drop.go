package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// dropping holds the state of one `walferry drop` command.
type dropping struct {
	target
	removals []source.Removal
	read     bool  // checkOwner has set stored and notOwned
	stored   bool  // the store has values
	notOwned error // why they are not known to be this database's
}

// Drop removes what Run created for the source, and the stored values. If tables is true, it also drops the outbox tables. It
// fails while a bridge holds the source. Before dropping anything, it calls agree for confirmation, with one line per object that says what
// would be lost. It reports each action through say. If it fails halfway, run it again.
func Drop(ctx context.Context, db database.DB, tables bool, agree func([]string) (bool, error), say func(string)) error {
	d := &dropping{target: target{DB: db, did: say}}
	defer d.close(ctx)
	var lastLine string
	defer func() {
		if lastLine != "" {
			say(lastLine)
		}
	}()
	findSource := func(ctx context.Context) (err error) {
		d.removals, err = db.Source().Removals(ctx, source.Drop{
			Conn: d.owner, Server: d.server, Tables: tables, ConnectRole: d.connectRole, CheckOwner: d.checkOwner, Say: say,
			HasNoState: d.read && d.notOwned == nil && !d.stored,
			SayLast:    func(line string) { lastLine = line },
		})
		return err
	}
	steps := []func(context.Context) error{d.connectExisting, d.checkFile, findSource}
	_, lettersAreRows := db.Store.(state.Tables)
	if dropsLetters := tables && lettersAreRows; !dropsLetters {
		steps = append(steps, d.findLetters)
	}
	steps = append(steps, d.findCheckpoints, d.findCutover, d.findReader, d.findEmptySchemas, d.noteOthers)
	if tables {
		steps = append(steps, d.findTables, d.findStateTables)
	}
	if err := commands.Steps(ctx, steps...); err != nil {
		return bridge.Explain(db.Database.Name, err)
	}
	if len(d.removals) == 0 {
		say("there is nothing to drop")
		d.noteEmptySchemas(ctx)
		return nil
	}
	var lines []string
	for _, r := range d.removals {
		line := r.What
		if r.Lost != "" {
			line += ": " + r.Lost
		}
		lines = append(lines, line)
	}
	if agreed, err := agree(lines); err != nil || !agreed {
		return err
	}
	return bridge.Explain(db.Database.Name, d.drop(ctx))
}

// connectExisting is connect, with advice for a database that does not exist. Its stored values stay, because the DSN may be mistyped.
func (d *dropping) connectExisting(ctx context.Context) error {
	err := d.connect(ctx)
	if !match.SQLState(pgerrcode.InvalidCatalogName)(err) {
		return err
	}
	advice := "correct the dsn if it is mistyped. If the database was dropped, remove its entry from the configuration"
	_, inPostgres := d.DB.Store.(state.Tables)
	inThatDatabase := inPostgres && !d.DB.State.Elsewhere()
	if d.DB.Store != nil && !inThatDatabase {
		advice += ". Its state stays in " + d.DB.Store.Place() + ", so a later database needs an entry with another name. " +
			"Until you remove the entry, `walferry dlq purge` can erase its closed dead letters"
		if !d.DB.Database.Polls() { // polling cannot tell the values of a dropped database from those of another deployment
			advice += ". To reuse the name on this server, create the database, and run `walferry drop` before `walferry init`"
		}
	}
	return &hint.Error{Reason: "nothing was dropped: " + err.Error(), Hint: advice, Err: err}
}

// drop carries out d.removals. It continues after a failure, unless that removal is essential.
func (d *dropping) drop(ctx context.Context) error {
	var failed []error
	for _, r := range d.removals {
		err := r.Do(ctx)
		switch {
		case err == nil:
			d.did("dropped " + r.What)
		case errors.Is(err, errHeld):
		case errors.Is(err, errInUse):
			d.did(r.What + " stays, because " + err.Error())
		case r.Essential:
			return fmt.Errorf("drop %s: %w; the rest stays", r.What, err)
		default:
			failed = append(failed, fmt.Errorf("drop %s: %w", r.What, err))
		}
	}
	d.noteEmptySchemas(ctx)
	return errors.Join(failed...)
}

// connectRole is source.Drop.ConnectRole.
func (d *dropping) connectRole(ctx context.Context) (*pgx.Conn, error) {
	err := d.connectOwn(ctx)
	if cannotLogIn(err) {
		return d.owner, nil
	}
	return d.conn, err
}

// checkOwner fails unless the stored values are known to be this database's. Only its first call reads them.
func (d *dropping) checkOwner(ctx context.Context) error {
	if d.DB.Store == nil || d.read {
		return d.notOwned
	}
	_, values, err := d.DB.ReadCheckpoints(ctx)
	if err == nil {
		err = database.CheckSoleOwner(ctx, d.DB, d.owner, values)
	}
	d.read, d.stored, d.notOwned = true, len(values) > 0, err
	return err
}

// checkFile fails if the file may be that of another deployment. If the store cannot be read, it only warns, because a slot that fills the disk
// must be removable after its broker has gone.
func (d *dropping) checkFile(ctx context.Context) error {
	const doubt = ", so this may be the deployment of another file"
	err := d.checkOwner(ctx)
	if unreadable := err != nil && !errors.As(err, new(*source.ForeignError)); unreadable {
		d.did("warning: the store cannot be read" + doubt)
		return nil
	}
	differences, err := database.CompareOn(ctx, d.DB, d.owner)
	if err := cmp.Or(err, differences.Foreign()); err != nil {
		return err
	}
	for _, difference := range differences {
		if difference.Warns && !difference.OfTables {
			d.did("warning: " + difference.Reason + doubt)
		}
	}
	return nil
}

// findCheckpoints schedules all stored values for removal, including named checkpoints. If another database may use them, they are kept.
func (d *dropping) findCheckpoints(ctx context.Context) error {
	store := d.DB.Store
	if store == nil {
		if c, _ := d.DB.ReadSidecar(ctx, d.owner); c != nil { // one that cannot be read stays
			d.add("checkpoint "+string(d.DB.Sidecar), "walferry will not know what is published", func(context.Context) error { return d.DB.Sidecar.Remove() })
		}
		return nil
	}
	what := "checkpoints " + d.DB.CheckpointKey() + " in " + store.Place()
	switch err := d.checkOwner(ctx); {
	case errors.As(err, new(*source.ForeignError)):
		d.did(what + " stay: " + err.Error() + " (see docs/guides/state.md)")
	case err != nil: // the store may already be gone; the Postgres objects can still be dropped
		d.add(what, "they cannot be read, so they will stay", func(context.Context) error { return err })
	case d.stored:
		d.add(what, "walferry will not know what is published; saved checkpoints go too", d.dropCheckpoints)
	}
	return nil
}

func (d *dropping) dropCheckpoints(ctx context.Context) error {
	store, err := d.DB.Store.Acquire(ctx, d.server.SystemID)
	if err != nil {
		return err
	}
	defer store.Close()
	deleted := map[string][]byte{}
	for key := range store.Values() {
		deleted[key] = nil
	}
	return store.Write(ctx, deleted)
}

func (d *dropping) findTables(ctx context.Context) error {
	for _, pattern := range d.DB.Database.Patterns {
		d.did("the tables of " + pattern.Table + " stay: only tables that are named in outbox are dropped")
	}
	list, err := readers.ReadWithSigns(ctx, d.owner, d.DB.Settings)
	if err != nil {
		return err
	}
	_, tables := d.DB.Tables()
	for i, t := range tables {
		if others := list.Others(d.DB.Database.Outbox[i].Table, ""); len(others) > 0 {
			d.did("table " + t.String() + " stays, because " + others[0].Reader + " still reads it: it is dropped with its last reader")
			continue
		}
		if d.DB.Database.Outbox[i].External {
			d.did("table " + t.String() + " stays, because outbox.external is set")
			continue
		}
		missing, err := d.missingColumn(ctx, t, d.DB.Database.Outbox[i].Progress.Column)
		if err != nil {
			return err
		}
		if missing != "" {
			d.did(fmt.Sprintf("table %s stays, because it has no column %q, and so is not the table that init creates for this file", t, missing))
			continue
		}
		switch owned, err := d.owns(ctx, t); {
		case errors.Is(err, pgx.ErrNoRows):
		case err != nil:
			return err
		case !owned:
			return hint.Errorf("add the --admin-dsn of its owner or of a superuser", "nothing was dropped: table %s belongs to another role than %s", t, d.ownerRole())
		default:
			drop := func(ctx context.Context) error { return poll.DropTable(ctx, d.owner, t) }
			d.add("table "+t.String(), "all of its rows, and what writes to it will fail", drop)
		}
	}
	return nil
}

// missingColumn returns a column that the configuration needs and the table lacks. It returns "" if there is none, or no such table.
func (d *dropping) missingColumn(ctx context.Context, t replication.Table, progressColumn string) (name string, err error) {
	needed := slices.Clone(t.Columns)
	if progressColumn != "" {
		needed = append(needed, progressColumn)
	}
	err = d.owner.QueryRow(ctx, `/* walferry:missing */ select coalesce(min(needed::text), '') from pg_catalog.pg_class c, unnest($3::name[]) needed
		where `+table.Named("$1", "$2")+` and not exists (select from pg_catalog.pg_attribute where attrelid = c.oid and attname = needed)`,
		t.Schema, t.Name, needed).Scan(&name)
	if err != nil {
		return "", fmt.Errorf("read the columns of table %s: %w", t, err)
	}
	return name, nil
}

// findStateTables schedules the dead letters for removal if they are rows of a table.
func (d *dropping) findStateTables(ctx context.Context) error {
	store := d.DB.Store
	tables, ok := store.(state.Tables)
	if !ok || d.checkOwner(ctx) != nil {
		return nil
	}
	exist, err := tables.Exist(ctx)
	if exist {
		what := "dead letters " + d.DB.CheckpointKey() + ", and " + store.Place() + " unless another walferry uses it"
		d.add(what, "the events of open dead letters", tables.Drop)
	}
	return err
}

func (d *dropping) add(what, lost string, do func(context.Context) error) {
	d.removals = append(d.removals, source.Removal{What: what, Lost: lost, Do: do})
}

// Register lists a database that is set up as a reader of its tables, so that no other walferry deletes rows before it has passed them.
// Events flow without that, so a failure is only a warning. Only `walferry run` releases rows, so Run does not call it.
// It creates a list that somebody else's publication would contain only if subscribersReady is true, and there is another reader.
func Register(ctx context.Context, db database.DB, subscribersReady bool, did func(string)) {
	if !hasTables(db.Database) {
		return
	}
	s := &target{DB: db, did: did}
	defer s.close(ctx)
	switch err := s.register(ctx, subscribersReady); {
	case match.SQLState(pgerrcode.InsufficientPrivilege)(err):
		did(fmt.Sprintf("note: %s: role %s may not write to schema walferry_readers (hint: %s)", readers.WhyRegister, s.ownerRole(), readers.HowToRegister))
	case err != nil:
		did(fmt.Sprintf("warning: %s: %v (hint: %s)", readers.WhyRegister, err, readers.HowToRegister))
	default:
		s.releaseOwner()
	}
}

func hasTables(db config.Database) bool { return len(db.Outbox)+len(db.Patterns) > 0 }

// findReader schedules the database's entries among the readers for removal.
func (d *dropping) findReader(ctx context.Context) error {
	list, err := readers.Read(ctx, d.owner, &d.DB.Database)
	name := readers.NameOf(&d.DB.Database)
	if err != nil || !list.Has(name) {
		return err
	}
	may, err := d.ask(ctx, "the permissions on schema walferry_readers", "/* walferry:role */ select has_table_privilege('walferry_readers.tables', 'DELETE')")
	switch {
	case err != nil:
	case may:
		remove := func(ctx context.Context) error { return readers.Remove(ctx, d.owner, &d.DB.Database) }
		d.add("its entry in schema walferry_readers", "another walferry may delete rows that this one has not sent", remove)
	default:
		d.did("its entry in schema walferry_readers stays, and keeps another walferry from deleting rows: run this again with --admin-dsn")
	}
	return err
}

// noteOthers names the slots and the readers that stay although the configuration does not have them. After an uninstall, nothing else would.
func (d *dropping) noteOthers(ctx context.Context) error {
	leftovers, err := readers.Leftovers(ctx, d.owner, &d.DB.Database, d.DB.Entries)
	if err != nil {
		return err
	}
	list, err := readers.Read(ctx, d.owner, &d.DB.Database)
	if err != nil {
		return err
	}
	others := list.Except(d.DB.Neighbours())
	for _, l := range leftovers {
		others = slices.DeleteFunc(others, l.IsReader)
		d.did("warning: " + l.String())
	}
	for _, reader := range others {
		d.did(reader + " stays: it is a reader of this database that the configuration does not have")
	}
	return nil
}

// findCutover schedules what is left of polling for removal, with the slot that has taken its place.
func (d *dropping) findCutover(ctx context.Context) error {
	if d.DB.Database.Slot != d.switchedSlot() {
		return nil
	}
	r, err := d.readPolling(ctx)
	if err == nil && r != nil && r.Switched != "" {
		remove := func(ctx context.Context) error { return (poll.Entry{Name: d.DB.Database.Name}).Remove(ctx, d.owner) }
		d.add("the end of polling in schema walferry_poll", "polling can begin again, with all rows that are not marked", remove)
	}
	return err
}
