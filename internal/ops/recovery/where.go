package recovery

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/proof/table"
)

// leaveOut finds the rows that the condition of a backfill leaves out. writeCheckpoint stores them, so that no later
// command takes them for lost.
func (r *recovery) leaveOut(ctx context.Context, snapshot *table.Snapshot, queries []table.Query, systemID string) (*delivery.LeftOutRows, error) {
	var others []table.Query
	var total int64
	for _, q := range queries {
		if err := snapshot.CheckWhere(ctx, q); err != nil {
			return nil, err
		}
		n, err := snapshot.Count(ctx, q.Others())
		if err != nil {
			return nil, err
		}
		if n > 0 && !r.restart {
			if err := r.showLeftOut(ctx, snapshot, q); err != nil {
				return nil, err
			}
		}
		others = append(others, q.Others())
		total += n
	}
	leftOut := delivery.NewLeftOutRows(systemID, snapshot.XIDs, total)
	if total == 0 {
		return leftOut, nil
	}
	chooser := "the condition"
	if r.restart {
		chooser = "--no-backfill"
	}
	r.tell("%s leaves out %d row{|s}. A repair will not publish {it|them}, and prune keeps {it|them} until `walferry settle --assume-delivered`",
		chooser, total)
	if !leftOut.ByContent() {
		r.tell("more than %d rows are known only by their transactions: delete them before you update them, rewrite the table or move the database", delivery.MaxNamed)
	}
	err := snapshot.ReadAll(ctx, table.Unsorted(others), func(row *table.Row, _ *table.RowError) error {
		leftOut.Add(row)
		return nil
	})
	return leftOut, err
}

// showLeftOut lists the statuses of the rows that the condition of q leaves out. If the condition meets no row, it also
// lists the values in the columns of the condition. It never shows payloads or keys.
func (r *recovery) showLeftOut(ctx context.Context, snapshot *table.Snapshot, q table.Query) error {
	met, err := snapshot.Count(ctx, q)
	if err != nil {
		return err
	}
	if met == 0 {
		r.tell("warning: the condition meets no row of %s. If it is wrong, run `walferry drop`, and then this command with another one", database.Published(q.Table))
	}
	return snapshot.With(func(conn *pgx.Conn) error {
		tables, err := shapes(ctx, conn, q)
		if err != nil {
			return err
		}
		t := tables[0]
		status := t.Columns.StatusColumn()
		for _, c := range t.Columns {
			private := c.Name == q.Table.Columns[decode.RolePayload].Name || c.Name == q.Table.Columns[decode.RoleAggregateID].Name
			explainsNoMatch := met == 0 && c.In(q.Where)
			relevant := c == status || explainsNoMatch
			if private || !relevant {
				continue
			}
			if values := t.Tally(ctx, c, q.Others().Where).String(); values != "" {
				r.tell("in the rows of %s that are left out, %s is %s", t.Name, c.SQL, values)
			}
		}
		return nil
	})
}

// checkEarlierLeftOutRows fails if an earlier backfill has left out rows that cannot be recognized in this cluster.
func checkEarlierLeftOutRows(streak *delivery.Streak, systemID string) error {
	m, err := streak.LeftOutRows()
	if m == nil || m.ByContent() || m.SystemID == systemID {
		return err
	}
	return hint.Errorf("give a condition with --where again. If those rows are deleted: --where true",
		"an earlier backfill has left out %d row{|s}, which cannot be recognized in another cluster", m.Rows)
}
