package poll

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

const acceptGap = "no `walferry recover` is needed: run `walferry init --accept-gap`"

// Way is how a configuration has kept the progress of a table.
type Way struct {
	By            string   `json:"by"`
	Column        string   `json:"column,omitempty"`
	Number        int      `json:"number,omitempty"` // of Column, which may be renamed
	Pending       []string `json:"pending,omitempty"`
	NullIsPending bool     `json:"null_is_pending,omitempty"`
	Sent          string   `json:"sent,omitempty"`
	Order         string   `json:"order"`
	Where         string   `json:"where,omitempty"` // is only compared: no stored text is run as SQL
}

func (t *Table) way() *Way {
	p := &t.Progress
	return &Way{p.By, p.Column, t.Columns[p.Column].Number, append([]string(nil), p.Pending...), p.NullIsPending, p.Sent, t.order(), p.Where}
}

// formerly returns the rows of a described table as the configuration of the Place saw them, but without progress.where.
func (r Rows) formerly() Rows {
	t, p := r.table, r.place
	was, w := *t, p.Way
	was.Progress = config.ProgressOptions{By: w.By, Column: w.Column, Pending: w.Pending, NullIsPending: w.NullIsPending, Sent: w.Sent}
	for name, c := range t.Columns {
		if t.is(p) && c.Number == w.Number {
			was.Progress.Column = name
		}
	}
	if _, ok := t.Columns[w.Order]; ok {
		was.Query.OrderColumn = w.Order
	}
	return was.At(p)
}

// bySnapshot reports whether the table was last polled with progress by snapshot.
func (p *Place) bySnapshot() bool {
	return p.SystemID != "" && (p.Way == nil || p.Way.By == config.BySnapshot)
}

// is reports whether p is about this table, under whatever name.
func (t *Table) is(p Place) bool { return p.OID == t.OID && p.SystemID == t.SystemID }

// follow moves the Place of each renamed table to its present name. Call Describe first.
func (d *Database) follow(places Places) {
	for i := range d.Tables {
		t := &d.Tables[i]
		for name, p := range maps.Clone(places) {
			if name == t.Name() || t.OID == 0 || !t.is(p) {
				continue
			}
			if other, ok := places[t.Name()]; ok { // it may be that of a later table
				places[fmt.Sprintf("%s/%d", t.Name(), other.OID)] = other
			}
			places[t.Name()] = p
			delete(places, name)
		}
	}
}

// checkShared fails if this poller and one with another name would take rows of a table from each other. Of two that mark, each would publish
// some of the rows, and not know the other's dead letters. One that deletes does not wait for one that polls by snapshot.
func (d *Database) checkShared(ctx context.Context, conn *pgx.Conn, t *Table) error {
	var rival, does string // the condition on the other's Place, and what it does with the rows
	switch {
	case t.Progress.By == config.ByDelete:
		rival = `value ?| array['polled', 'marked']`
		does = "polled"
	case t.Progress.Marks():
		rival = `value ? 'marked'`
		does = "marked"
	default:
		rival = `value @> '{"polled": true, "way": {"by": "delete"}}'`
		does = "deleted"
	}
	rows, err := run(ctx, conn, fmt.Sprintf(`select name from walferry_poll.pollers, jsonb_each(progress) where name <> %s and switched is null
		and %s and (key = %s or value @> jsonb_build_object('system_id', %s, 'oid', %d))`,
		literal(d.Entry.Name), rival, literal(t.Name()), literal(t.SystemID), t.OID))
	if err != nil || len(rows) == 0 {
		return d.Entry.explain(conn, err)
	}
	return hint.Errorf("use that name, or progress.by: snapshot for both. If it is not in use any more, run `walferry drop --config ITS_FILE`",
		"the rows of table %s are %s by a walferry with the name %s: each would publish only some of them", t.SQLName(), does, rows[0][0])
}

// CheckShared is the part of Check that needs no Record, and no Inspect.
func (d *Database) CheckShared(ctx context.Context, conn *pgx.Conn) error {
	for i := range d.Tables {
		t := &d.Tables[i]
		if _, err := t.Describe(ctx, conn); err != nil {
			return err
		}
		if err := d.checkShared(ctx, conn, t); err != nil {
			return err
		}
	}
	return nil
}

// hasRow reports whether a row meets a condition of an earlier configuration. known is false if that does not fit the table or the role any more.
func (t *Table) hasRow(ctx context.Context, conn *pgx.Conn, condition string) (has, known bool, err error) {
	rows, err := t.query(ctx, conn, localZone+"set local lock_timeout = '10s';", "select exists (select from "+t.from()+" where "+condition+")")
	if match.SQLState("42", "22")(err) {
		return false, false, nil
	}
	return err == nil && isTrue(rows[0][0]), true, t.explain(conn, err)
}

// checkWay compares what the last and the present configuration say about the rows of a table.
func (r Rows) checkWay(ctx context.Context, conn *pgx.Conn) (*GapError, error) {
	t, p := r.table, r.place
	if p.Way == nil || reflect.DeepEqual(p.Way, t.way()) {
		return nil, nil
	}
	const accept = "put the former outbox.progress back, or make the rows fit the new one. If that is what you want, " + acceptGap
	was, changed := r.formerly(), "the progress of table "+t.SQLName()+" was kept in another way (by "+p.Way.By+")"
	lost, known, err := t.hasRow(ctx, conn, was.Pending()+" and "+r.Delivered())
	switch {
	case err != nil:
		return nil, err
	case !known, p.bySnapshot() && !t.is(p):
		return &GapError{Reason: changed + ", which cannot be read any more: it is not known which rows are sent", Hint: accept, doubts: true}, nil
	case lost:
		return nil, hint.Errorf("run walferry with the former outbox.progress until no row waits, or make those rows pending for the new one",
			"%s: rows that are not delivered would count as sent", changed)
	}
	for _, c := range []struct{ condition, effect string }{
		{was.Pending() + " and (" + r.unsent() + ") is not true", "rows that are not delivered would be left alone"},
		{was.Delivered() + " and " + r.unsent(), "rows that are sent would be published again"},
	} {
		if has, _, err := t.hasRow(ctx, conn, c.condition); err != nil {
			return nil, err
		} else if has {
			return &GapError{Reason: changed + ": " + c.effect, Hint: accept}, nil
		}
	}
	return r.checkWhereChanged(ctx, conn)
}

// checkWhereChanged looks for rows that another progress.where may treat differently. If there was one before, that is any row that is not sent.
func (r Rows) checkWhereChanged(ctx context.Context, conn *pgx.Conn) (*GapError, error) {
	t, p := r.table, r.place
	if p.Way.Where == t.Progress.Where {
		return nil, nil
	}
	held, err := t.HeldBack(ctx, conn)
	var due source.RowCount
	if err == nil && p.Way.Where != "" {
		due, err = r.Waiting(ctx, conn)
	}
	if err != nil || held+due == 0 {
		return nil, err
	}
	reason := plural.Sprintf("progress.where of table %s is new: %s {row that was|rows that were} pending would be held back", t.SQLName(), held)
	if p.Way.Where != "" {
		reason = fmt.Sprintf("progress.where of table %s was %q: of the rows that are not sent, %s would be published now, and %s would be held back",
			t.SQLName(), p.Way.Where, due, held)
	}
	const cure = "put the former progress.where back, or mark or delete the rows that must not be published. If the change is right, "
	return &GapError{Reason: reason, Hint: cure + acceptGap}, nil
}

// checkLeft looks for pending rows in the tables that the last configuration had, and this one has not.
func (d *Database) checkLeft(ctx context.Context, conn *pgx.Conn, places Places) (*GapError, error) {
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
		t.Query.Table.Schema, t.Query.Table.Name, t.Query.OrderColumn = string(rows[0][0]), string(rows[0][1]), p.Way.Order
		if _, err := t.Describe(ctx, conn); err != nil {
			return nil, err
		}
		if has, known, err := t.hasRow(ctx, conn, t.At(p).formerly().Pending()); err != nil {
			return nil, err
		} else if has || !known {
			return &GapError{
				Reason: "table " + t.SQLName() + " has left the configuration, and " + map[bool]string{true: "has", false: "may have"}[known] + " rows that are not delivered",
				Hint:   "list it in outbox until no row waits. To leave its rows alone, " + acceptGap,
			}, nil
		}
	}
	return nil, nil
}

// LettersGap is not nil if the dead letters may be in a place that this configuration does not read. Their rows would look delivered.
// Another broker may have places with the same names, but it has no witness.
func (d *Database) LettersGap(r *Record, values state.Values) *GapError {
	reason := "the dead letters were kept in " + r.Letters
	switch {
	case r.Writes == 0, r.Letters == "":
		return nil
	case r.Letters != d.Letters:
		reason += ", and this configuration has " + cmp.Or(d.Letters, "no place for them")
	case r.Witnessed && d.Store != nil && values != nil && d.witness(values).Record == "":
		reason += ", but " + d.Store.Place() + " knows nothing of this database: it is on another server, or was deleted"
		return &GapError{Reason: reason, doubts: true, Hint: "if the address is wrong, correct it. Otherwise " + hint.Restore}
	default:
		return nil
	}
	return &GapError{Reason: reason, Configured: true, doubts: true, Hint: "with the former configuration, retry or discard the open dead letters. With this one, " + acceptGap +
		". `walferry prune` keeps all rows after that, until `walferry repair` or `walferry settle --assume-delivered`"}
}

// Doubt notes that rows which count as delivered may not be. It needs no lease.
func (d *Database) Doubt(ctx context.Context) error {
	conn, err := d.Connect(ctx)
	if err != nil {
		return err
	}
	defer database.Disconnect(ctx, conn)
	_, err = run(ctx, conn, writing+"update walferry_poll.pollers set "+newDoubt+" where name = "+literal(d.Entry.Name))
	return d.Entry.explain(conn, err)
}

const newDoubt = "doubt = gen_random_uuid()"
