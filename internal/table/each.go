package table

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/replication"
)

// place is the physical location of a row: its tableoid and ctid.
type place struct {
	tableOID uint32
	ctid     string
}

// readEach resumes q with one SELECT per row; after is the number of rows already read. This way, a row that Postgres cannot send (an encoding error,
// for example) does not hide the remaining rows.
func (s *Snapshot) readEach(ctx context.Context, q Query, only bool, after int, visit func(*Row) error) error {
	_, err := s.conn.Exec(ctx, fmt.Sprintf(
		"rollback to savepoint walferry; declare walferry no scroll cursor for %s offset %d; savepoint walferry_row", s.placesSQL(q, only), after))
	for err == nil {
		var places []place
		if places, err = s.places(ctx); len(places) == 0 {
			break
		}
		for i := 0; err == nil && i < len(places); i++ {
			q.at = &places[i]
			_, err = s.visit(ctx, q, s.selectSQL(q, only), visit)
			if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && replication.CannotSend(err) {
				if _, err = s.conn.Exec(ctx, "rollback to savepoint walferry_row"); err == nil {
					err = q.broken(q.at.refuse(q, pgErr))
				}
			}
		}
	}
	return err
}

// places fetches the tableoid and ctid of the next batch of rows from the open cursor.
func (s *Snapshot) places(ctx context.Context) ([]place, error) {
	rows, err := s.conn.Query(ctx, fmt.Sprintf("fetch %d from walferry", fetched), pgx.QueryExecModeSimpleProtocol)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (p place, err error) {
		return p, row.Scan(&p.tableOID, &p.ctid)
	})
}

// refuse returns a RowError which says that Postgres failed with err when sending the row at p.
func (p *place) refuse(q Query, err *pgconn.PgError) *RowError {
	row := Row{TableOID: p.tableOID, CTID: p.ctid}
	return row.Refuse(q.Table, "", "Postgres cannot send it: "+replication.Redact(err).Error())
}
