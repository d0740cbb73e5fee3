package recovery

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/ops/shape"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// leaveOut finds the rows that the condition of a backfill leaves out. finish stores them, so that no later command takes them for lost.
func (r *recovery) leaveOut(ctx context.Context) error {
	if !r.backfill {
		return nil
	}
	if r.Where == "" {
		return r.checkEarlierLeftOutRows()
	}
	var others []table.Query
	total := int64(0)
	for _, q := range r.queries() {
		if err := r.snapshot.CheckWhere(ctx, q); err != nil {
			return err
		}
		n, err := r.snapshot.Count(ctx, q.Others())
		if err != nil {
			return err
		}
		if n > 0 && !r.restart {
			if err := r.showLeftOut(ctx, q); err != nil {
				return err
			}
		}
		others, total = append(others, q.Others()), total+n
	}
	r.leftOutRows = delivery.NewLeftOutRows(r.server.SystemID, r.snapshot.XIDs, total)
	if total == 0 {
		return nil
	}
	chooser := "the condition"
	if r.restart {
		chooser = "--no-backfill"
	}
	r.tell("%s leaves out %d row{|s}. recover and repair will not publish {it|them}, and prune keeps {it|them} until `walferry settle --assume-delivered`",
		chooser, total)
	if !r.leftOutRows.ByContent() {
		r.tell("more than %d rows are known only by their transactions: delete them before you update them, rewrite the table or move the database", delivery.MaxNamed)
	}
	return r.snapshot.ReadAll(ctx, others, func(row *table.Row, _ *table.RowError) error {
		r.leftOutRows.Add(row)
		return nil
	})
}

// showLeftOut lists the values of the rows that the condition of q leaves out: in the status, and in the columns of the condition.
func (r *recovery) showLeftOut(ctx context.Context, q table.Query) error {
	met, err := r.snapshot.Count(ctx, q)
	if err != nil {
		return err
	}
	if met == 0 {
		r.tell("warning: the condition meets no row of %s. If it is wrong, run `walferry drop`, and then this command with another one", database.Published(q.Table))
	}
	return r.snapshot.With(func(conn *pgx.Conn) error {
		tables, err := shapes(ctx, conn, q)
		if err != nil {
			return err
		}
		t, status := tables[0], tables[0].Columns.StatusColumn()
		for _, c := range t.Columns {
			private := c.Name == q.Table.Columns[decode.RolePayload].Name || c.Name == q.Table.Columns[decode.RoleAggregateID].Name
			if private || c != status && (met > 0 || !c.In(q.Where)) {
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
func (r *recovery) checkEarlierLeftOutRows() error {
	m, err := r.streak.LeftOutRows()
	if m == nil || m.ByContent() || m.SystemID == r.server.SystemID {
		return err
	}
	return hint.Errorf("give a condition with --where again. If those rows are deleted: --where true",
		"an earlier backfill has left out %d row{|s}, which cannot be recognized in another cluster", m.Rows)
}

// checkRelay looks for the work of a polling relay, if a backfill without a condition is about to publish rows. Records without an id cannot be
// matched with rows. Other producers write such records too, so it fails only if a table also has a status.
func (s *search) checkRelay(ctx context.Context) error {
	if !s.backfill || s.restart || s.Where != "" || s.report.Missing == 0 {
		return nil
	}
	advice := ""
	err := s.snapshot.With(func(conn *pgx.Conn) (err error) {
		advice, err = RelayAdvice(ctx, conn, s.queries())
		return err
	})
	unnamed := plural.Sprintf("the topics have %d record{|s} without an id, which cannot be matched with rows", s.unnamed)
	switch {
	case err != nil:
		return err
	case s.unnamed > 0 && advice != "":
		return hint.Errorf(advice+". --where true publishes all rows", "%s: %d row{|s} would be published, perhaps for the second time", unnamed, s.report.Missing)
	case s.unnamed > 0:
		s.Say("note: " + unnamed + ". If a polling relay wrote them, their rows are published again; --where leaves rows out")
	case advice != "":
		s.Say("note: " + advice)
	}
	return nil
}

// shapes returns the tables of the queries.
func shapes(ctx context.Context, conn *pgx.Conn, queries ...table.Query) ([]*shape.Table, error) {
	var names []replication.Table
	for _, q := range queries {
		names = append(names, database.Published(q.Table))
	}
	return shape.Read(ctx, conn, names...)
}

// RelayAdvice points to the condition of a backfill if one of the tables seems to be read by a polling relay. Otherwise it returns "".
func RelayAdvice(ctx context.Context, conn *pgx.Conn, queries []table.Query) (string, error) {
	tables, err := shapes(ctx, conn, queries...)
	for _, t := range tables {
		if advice, err := t.BackfillAdvice(ctx); advice != "" || err != nil {
			return advice, err
		}
	}
	return "", err
}
