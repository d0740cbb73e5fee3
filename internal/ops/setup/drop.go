package setup

import (
	"context"
	"errors"
	"fmt"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// removal is one thing that `walferry drop` will remove: a slot, the publication, the checkpoints or a table.
type removal struct {
	what string
	lost string // tells the user what dropping this object loses; "" if nothing
	do   func(context.Context) error
	slot bool // the object is a replication slot; if dropping it fails, nothing further is dropped
}

// dropping holds the state of one `walferry drop` command.
type dropping struct {
	setup
	removals []removal
	tables   bool  // the outbox tables go too
	stored   bool  // the store has values
	notOwned error // why they are not known to be this database's
}

// Drop removes the slots, the publication and the checkpoints that Run created. If tables is true, it also drops the outbox tables. It
// fails while a bridge uses the slot. Before dropping anything, it calls agree for confirmation, with one line per object that says what
// would be lost. It reports each action through say. If it fails halfway, run it again.
func Drop(ctx context.Context, o database.DB, tables bool, agree func([]string) (bool, error), say func(string)) error {
	d := &dropping{setup: setup{DB: o, did: say}, tables: tables}
	defer d.close(ctx)
	steps := []func(context.Context) error{d.connect, d.connectRole, d.findSlots, d.findPublication, d.findOwner, d.findCheckpoints, d.findBorder}
	if o.Database.Polls() {
		steps = []func(context.Context) error{d.connect, d.findOwner, d.findProgress, d.findCheckpoints}
	}
	if tables {
		steps = append(steps, d.findTables, d.findStateTables)
	}
	if err := ops.Steps(ctx, steps...); err != nil {
		return bridge.Explain(o.Database.Name, err)
	}
	if len(d.removals) == 0 {
		say("there is nothing to drop")
		return nil
	}
	var lines []string
	for _, r := range d.removals {
		line := r.what
		if r.lost != "" {
			line += ": " + r.lost
		}
		lines = append(lines, line)
	}
	if agreed, err := agree(lines); err != nil || !agreed {
		return err
	}
	return bridge.Explain(o.Database.Name, d.drop(ctx))
}

// drop carries out d.removals, slots first. If a slot cannot be dropped, it stops: a bridge may have just started, and would need the other objects.
func (d *dropping) drop(ctx context.Context) error {
	var failed []error
	for _, r := range d.removals {
		err := r.do(ctx)
		switch {
		case err == nil:
			d.did("dropped " + r.what)
		case r.slot:
			return fmt.Errorf("drop %s: %w; the rest stays", r.what, err)
		default:
			failed = append(failed, fmt.Errorf("drop %s: %w", r.what, err))
		}
	}
	return errors.Join(failed...)
}

// connectRole connects as walferry's role. If that role can no longer log in, the administrator's connection is used to drop the slots.
func (d *dropping) connectRole(ctx context.Context) error {
	err := d.connectOwn(ctx)
	if cannotLogIn(err) {
		d.conn, err = d.owner, nil
	}
	return err
}

func (d *dropping) findSlots(ctx context.Context) error {
	for _, name := range []string{d.Database.Slot, d.Database.RetentionName()} {
		slot, err := replication.ReadSlot(ctx, d.conn, name)
		if errors.Is(err, replication.ErrNoSlot) {
			continue
		}
		if err == nil {
			err = slot.Check(d.server.Database)
		}
		if _, lost := errors.AsType[*replication.SlotLostError](err); err != nil && !lost {
			return err
		}
		if slot.Active {
			return hint.Errorf("stop `walferry run` first, every instance of it", "slot %q is in use by %s", name, slot.Holder)
		}
		lost := fmt.Sprintf("events in the last %s of WAL may not be published yet, and will never be", humanize.IBytes(uint64(slot.ConfirmedLag())))
		if slot.ConfirmedLag() == 0 {
			lost = "events that are written from now on will not be published"
		}
		if name != d.Database.Slot {
			lost = "`walferry replay` cannot publish older events again"
		}
		d.removals = append(d.removals, removal{"slot " + name, lost, func(ctx context.Context) error { return d.dropSlot(ctx, name) }, true})
	}
	return nil
}

// findOwner reads the stored values, and finds out whether they are this database's.
func (d *dropping) findOwner(ctx context.Context) error {
	if d.Store == nil {
		return nil
	}
	_, values, err := d.ReadCheckpoints(ctx)
	if err == nil {
		err = database.CheckSoleOwner(ctx, d.DB, d.owner, values)
	}
	d.stored, d.notOwned = len(values) > 0, err
	return nil
}

// findCheckpoints schedules all stored values for removal, including named checkpoints. If another database may use them, they are kept.
func (d *dropping) findCheckpoints(context.Context) error {
	store := d.Store
	if store == nil {
		return nil
	}
	switch what := "checkpoints " + d.CheckpointKey() + " in " + store.Place(); {
	case d.foreign():
		d.did(what + " stay: " + d.notOwned.Error() + " (see docs/state.md)")
	case d.notOwned != nil: // the store may already be gone; the Postgres objects can still be dropped
		d.removals = append(d.removals, removal{what, "they cannot be read, so they will stay", func(context.Context) error { return d.notOwned }, false})
	case d.stored:
		d.removals = append(d.removals, removal{what, "walferry will not know what is published; saved checkpoints go too", d.dropCheckpoints, false})
	}
	return nil
}

// foreign reports whether the stored values and the dead letters may be those of another database.
func (d *dropping) foreign() bool { return errors.As(d.notOwned, new(*source.ForeignError)) }

func (d *dropping) dropCheckpoints(ctx context.Context) error {
	store, err := d.Store.Acquire(ctx, d.server.SystemID)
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

// findPublication schedules the publication for removal if `walferry init` created it, the connected role owns it, and no other slot may need it.
func (d *dropping) findPublication(ctx context.Context) error {
	name := "publication " + replication.QuoteIdentifier(d.Database.Publication)
	var created, owned, shared bool
	err := d.owner.QueryRow(ctx, `/* walferry:drop */ select coalesce(split_part(obj_description(oid, 'pg_publication'), chr(10), 1) = $2, false), pg_has_role(pubowner, 'USAGE'),
		exists(select from pg_catalog.pg_replication_slots where database = current_database() and slot_name not in ($3, $4))
		from pg_catalog.pg_publication where pubname = $1`, d.Database.Publication, createdBy, d.Database.Slot, d.Database.RetentionName()).Scan(&created, &owned, &shared)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
	case err != nil:
		return fmt.Errorf("read %s: %w", name, err)
	case !created:
		d.did(name + " stays: `walferry init` did not create it")
	case shared:
		d.did(name + " stays: another slot of the database may need it")
	case !owned:
		d.did(name + " stays: it belongs to another role. With the --admin-dsn of `walferry init` it is dropped too")
	default:
		d.add(name, "")
	}
	return nil
}

func (d *dropping) findTables(ctx context.Context) error {
	for _, pattern := range d.Database.Patterns {
		d.did("the tables of " + pattern.Table + " stay: only tables that are named in outbox are dropped")
	}
	_, tables := d.Tables()
	for _, t := range tables {
		switch owned, err := d.owns(ctx, t); {
		case errors.Is(err, pgx.ErrNoRows):
		case err != nil:
			return err
		case !owned:
			return hint.Errorf("add the --admin-dsn of its owner or of a superuser", "nothing was dropped: table %s belongs to another role than %s", t, d.ownerRole())
		default:
			d.add("table "+t.String(), "all of its rows, and what writes to it will fail")
		}
	}
	return nil
}

// findStateTables schedules the dead letters for removal if they are rows of a table.
func (d *dropping) findStateTables(ctx context.Context) error {
	store := d.Store
	tables, ok := store.(state.Tables)
	if !ok || d.notOwned != nil {
		return nil
	}
	exist, err := tables.Exist(ctx)
	if exist {
		what := "dead letters " + d.CheckpointKey() + ", and " + store.Place() + " unless another walferry uses it"
		d.removals = append(d.removals, removal{what, "the events of open dead letters", tables.Drop, false})
	}
	return err
}

// add schedules a DROP statement on the administrator's connection. what is the object's type and quoted name, such as `table "outbox"`.
func (d *dropping) add(what, lost string) {
	d.removals = append(d.removals, removal{what, lost, func(ctx context.Context) error {
		_, err := d.owner.Exec(ctx, "DROP "+what)
		return err
	}, false})
}
