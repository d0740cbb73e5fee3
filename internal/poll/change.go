package poll

import (
	"context"
	"reflect"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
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

const newDoubt = "doubt = gen_random_uuid()"
