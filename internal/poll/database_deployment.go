package poll

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/state"
)

// This file collects the facts for edit.Compare, and turns its refusals into
// gaps.

// Deployment returns the facts for edit.Compare that do not depend on the rows.
// It needs no Record, and no right on the tables. values are those of the
// Store.
func (d *Database) Deployment(ctx context.Context, conn *pgx.Conn, values state.Values, systemID string) (edit.Deployment, error) {
	r, err := d.Entry.Find(ctx, conn)
	if err != nil {
		return edit.Deployment{}, err
	}
	if r == nil || r.Switched != "" {
		found := d.deployment(&Record{}, nil, values, systemID)
		found.Polling.Exists = r != nil
		return found, nil
	}
	for i := range d.Tables {
		if _, err := d.Tables[i].Describe(ctx, conn); err != nil {
			return edit.Deployment{}, err
		}
	}
	left, err := d.leftTables(ctx, conn, r.Places)
	return d.deployment(r, left, values, systemID), err
}

func (d *Database) deployment(r *Record, left []leftTable, values state.Values, systemID string) edit.Deployment {
	found := edit.Deployment{
		InStore:  d.progressCopy(values).Record != "",
		Recorded: edit.RecordIn(values, d.Key, systemID),
		Polling:  edit.Polling{Exists: true, Letters: r.usedLetters()},
	}
	keepsATable := d.keepsAny(r.Places)
	for _, l := range left {
		isMissing := func(t Table) bool { return t.Name() == l.polledAs && t.OID == 0 }
		if slices.ContainsFunc(d.Tables, isMissing) {
			found.Tables.Renamed = append(found.Tables.Renamed, history.Former{Name: l.table.Name(), Was: l.polledAs})
		}
		if !keepsATable {
			found.Tables.Others = append(found.Tables.Others, "table "+l.table.Name())
		}
	}
	return found
}

// UnsentSQL returns a condition for the rows t of a table that are not
// delivered. It is false for a table without progress.
func (d *Database) UnsentSQL(ctx context.Context, conn *pgx.Conn, name string) (string, error) {
	const none = "false"
	i := slices.IndexFunc(d.Tables, func(t Table) bool { return t.Name() == name })
	r, err := d.Entry.Find(ctx, conn)
	if i < 0 || r == nil || err != nil {
		return none, err
	}
	t := &d.Tables[i]
	if _, err := t.Describe(ctx, conn); err != nil || !t.is(r.Places[name]) {
		return none, err
	}
	return t.At(r.Places[name]).unsent(), nil
}

// usedLetters returns the place of the dead letters, or "" if there can be
// none.
func (r *Record) usedLetters() string {
	if r.Writes == 0 {
		return ""
	}
	return r.Letters
}

// keepsAny reports whether the configuration still has any table that was
// polled before, or another table with the same name.
func (d *Database) keepsAny(places Places) bool {
	for name, p := range places {
		if slices.ContainsFunc(d.Tables, func(t Table) bool { return t.is(p) || t.Name() == name }) {
			return true
		}
	}
	return false
}

// leftTable is a table that exists, that the last configuration has polled, and
// that this one does not have.
type leftTable struct {
	table    *Table // has its present name
	polledAs string
	place    Place
}

func (d *Database) leftTables(ctx context.Context, conn *pgx.Conn, places Places) (left []leftTable, _ error) {
	for _, name := range slices.Sorted(maps.Keys(places)) {
		p := places[name]
		if !p.Polled || p.Way == nil || slices.ContainsFunc(d.Tables, func(t Table) bool { return t.is(p) }) {
			continue
		}
		rows, err := run(ctx, conn, fmt.Sprintf(`select nspname, relname from pg_class c join pg_namespace s on s.oid = relnamespace
			where c.oid = %d and (select system_identifier::text from pg_control_system()) = %s and not relispartition`, p.OID, literal(p.SystemID)))
		if err != nil {
			return nil, fmt.Errorf("look up table %s: %w", name, err)
		}
		if len(rows) == 0 {
			continue
		}
		t := &Table{}
		t.Query.Table.Schema = string(rows[0][0])
		t.Query.Table.Name = string(rows[0][1])
		t.Query.OrderColumn = p.Way.Order
		left = append(left, leftTable{t, name, p})
	}
	return left, nil
}

func (d *Database) polledTables(ctx context.Context, conn *pgx.Conn, places Places) (all []edit.PolledTable, _ error) {
	for i := range d.Tables {
		t := &d.Tables[i]
		found, err := t.At(places[t.Name()]).changedRows(ctx, conn)
		if err != nil {
			return nil, err
		}
		if found.Rival, found.RivalDoes, err = d.findRival(ctx, conn, t); err != nil {
			return nil, err
		}
		all = append(all, found)
	}
	return all, nil
}

// CheckShared fails if another poller competes for the rows of a table. Unlike
// Check, it needs no Record and no Inspect.
func (d *Database) CheckShared(ctx context.Context, conn *pgx.Conn) error {
	for i := range d.Tables {
		if _, err := d.Tables[i].Describe(ctx, conn); err != nil {
			return err
		}
	}
	tables, err := d.polledTables(ctx, conn, nil)
	if err != nil {
		return err
	}
	return edit.Compare(d.File(), edit.Deployment{Polling: edit.Polling{Tables: tables}}).Err(false)
}

// moveDestination replaces a recorded destination of another kind. Call it when
// a person has accepted that change.
func (l *Lease) moveDestination(ctx context.Context, values state.Values) error {
	d := l.db
	record := d.File().Record
	if was := edit.RecordIn(values, d.Key, d.systemID()); was == nil || was.Kind == record.Kind {
		return nil
	}
	return state.Put(ctx, d.Store, state.DestinationKey.Of(d.Key), record.Encode(d.systemID()))
}
