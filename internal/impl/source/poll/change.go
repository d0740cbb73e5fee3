package poll

import (
	"context"
	"fmt"
	"maps"
	"reflect"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source/edit"
)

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

// findRival looks for a poller with another name that would take rows of a table from this one, or the reverse. Of two that mark, each would publish
// some of the rows, and not know the other's dead letters. One that deletes does not wait for one that polls by snapshot.
func (d *Database) findRival(ctx context.Context, conn *pgx.Conn, t *Table) (name, does string, _ error) {
	var rival string // the condition on the other's Place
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
		return "", "", d.Entry.explain(conn, err)
	}
	return string(rows[0][0]), does, nil
}

// hasRow reports whether a row meets a condition of an earlier configuration. known is false if that does not fit the table or the role any more.
func (t *Table) hasRow(ctx context.Context, conn *pgx.Conn, condition string) (has, known bool, err error) {
	rows, err := t.query(ctx, conn, localZone+"set local lock_timeout = '10s';", "select exists (select from "+t.from()+" where "+condition+")")
	if match.SQLClass(pgerrcode.SyntaxErrorOrAccessRuleViolation, pgerrcode.DataException)(err) {
		return false, false, nil
	}
	return err == nil && isTrue(rows[0][0]), true, t.explain(conn, err)
}

// changedRows compares what the last and the present configuration say about the rows of a table. It stops at the worst difference.
func (r Rows) changedRows(ctx context.Context, conn *pgx.Conn) (edit.PolledTable, error) {
	t, p := r.table, r.place
	found := edit.PolledTable{Name: t.SQLName()}
	if p.Way == nil || reflect.DeepEqual(p.Way, t.way()) {
		return found, nil
	}
	found.FormerBy = p.Way.By
	found.FormerWhere = p.Way.Where
	was := r.formerly()
	countsAsSent, readable, err := t.hasRow(ctx, conn, was.Pending()+" and "+r.Delivered())
	snapshotOfAnotherTable := p.bySnapshot() && !t.is(p)
	found.Unreadable = !readable || snapshotOfAnotherTable
	found.CountsAsSent = countsAsSent
	if err != nil || found.Unreadable || found.CountsAsSent {
		return found, err
	}
	found.LeftAlone, _, err = t.hasRow(ctx, conn, was.Pending()+" and ("+r.unsent()+") is not true")
	if err != nil || found.LeftAlone {
		return found, err
	}
	found.Repeated, _, err = t.hasRow(ctx, conn, was.Delivered()+" and "+r.unsent())
	if err != nil || found.Repeated || p.Way.Where == t.Progress.Where {
		return found, err
	}
	found.HeldBack, err = t.HeldBack(ctx, conn)
	if err == nil && p.Way.Where != "" { // the former condition may have held back any row that is not sent
		found.Due, err = r.Waiting(ctx, conn)
	}
	return found, err
}

// leftWithRows returns the tables that may have pending rows, among those that have left the configuration.
func leftWithRows(ctx context.Context, conn *pgx.Conn, left []leftTable) (withRows []edit.LeftTable, _ error) {
	for _, l := range left {
		if _, err := l.table.Describe(ctx, conn); err != nil {
			return nil, err
		}
		has, readable, err := l.table.hasRow(ctx, conn, l.table.At(l.place).formerly().Pending())
		if err != nil {
			return nil, err
		}
		if has || !readable {
			withRows = append(withRows, edit.LeftTable{Name: l.table.SQLName(), Certain: has})
		}
	}
	return withRows, nil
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
