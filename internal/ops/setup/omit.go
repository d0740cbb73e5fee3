package setup

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/proof/table"
)

// listOlder returns the list of the rows that the slot does not send, as a backfill whose condition is false would. It knows them by their content if
// they are few, and the role may read them.
func (s *setup) listOlder(ctx context.Context) (*delivery.LeftOutRows, error) {
	bound, err := s.firstSent(ctx)
	if err != nil {
		return nil, err
	}
	var m *delivery.LeftOutRows
	err = table.Retry(func() (err error) {
		m, err = s.listByContent(ctx, bound)
		return err
	})
	if m != nil || err != nil && !errors.Is(err, table.ErrForbidden) {
		return m, err
	}
	return s.listByTransaction(ctx, bound)
}

// firstSent returns a transaction ID below which the slot sends no row. Creating a slot waits for the transactions that are open.
func (s *setup) firstSent(ctx context.Context) (bound uint64, err error) {
	if _, xmax, ok := table.SnapshotLimits(s.snapshot); ok {
		return xmax, nil
	}
	err = s.conn.QueryRow(ctx, `/* walferry:horizon */ select `+table.RunningXID("catalog_xmin", table.SnapshotXmax)+`
		from pg_catalog.pg_replication_slots where slot_name = $1`, s.Database.Slot).Scan(&bound)
	if err != nil {
		return 0, fmt.Errorf("read where slot %q begins: %w", s.Database.Slot, err)
	}
	return bound, nil
}

// listByContent returns nil if there are too many rows.
func (s *setup) listByContent(ctx context.Context, bound uint64) (*delivery.LeftOutRows, error) {
	db := s.DB
	snapshot, err := db.OpenTables(ctx)
	if err != nil {
		return nil, err
	}
	defer snapshot.Close(ctx)
	var (
		queries []table.Query
		total   int64
	)
	for _, q := range db.Queries() {
		q.OrderColumn = ""
		q.Where = fmt.Sprintf("%s < %d", table.FullXID("t.xmin", "(select "+table.SnapshotXmax+")"), bound)
		n, err := snapshot.CountUpTo(ctx, q, delivery.MaxNamed+1)
		if total += n; err != nil || total > delivery.MaxNamed {
			return nil, err
		}
		queries = append(queries, q)
	}
	m := delivery.NewLeftOutRows(s.server.SystemID, snapshot.XIDs, total)
	err = snapshot.ReadAll(ctx, queries, func(row *table.Row, _ *table.RowError) error {
		m.Add(row)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return m, nil
}

func (s *setup) listByTransaction(ctx context.Context, bound uint64) (*delivery.LeftOutRows, error) {
	m := delivery.NewLeftOutRows(s.server.SystemID, "", delivery.MaxNamed+1)
	for _, q := range s.Queries() {
		var relation uint32
		t := database.Published(q.Table)
		rows, _ := s.conn.Query(ctx, `/* walferry:stored */ select part from pg_catalog.pg_class c,
			unnest(`+table.Tree("c.oid")+`) as part where `+table.Named("$1", "$2"), t.Schema, t.Name) // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&relation}, func() error {
			m.AddOlder(t.Schema+"."+t.Name, relation, bound)
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("look up the partitions of table %s: %w", t, err)
		}
	}
	return m, nil
}
