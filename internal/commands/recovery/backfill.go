package recovery

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/commands/columnguess"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/table"
)

// backfiller does what only a backfill needs. It leaves rows out, and warns of
// rows that the user may not want to publish.
type backfiller struct{ *request }

// leaveOut finds the rows that the condition of a backfill leaves out.
// writeCheckpoint stores them, so that no later command takes them for lost.
func (b backfiller) leaveOut(ctx context.Context, snapshot *table.Snapshot, queries []table.Query, systemID string) (*delivery.LeftOutRows, error) {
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
		if n > 0 && !b.restart {
			if err := b.showLeftOut(ctx, snapshot, q); err != nil {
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
	if b.restart {
		chooser = "--no-backfill"
	}
	b.tell("%s leaves out %d row{|s}. A repair will not publish {it|them}, and prune keeps {it|them} until `walferry settle --assume-delivered`",
		chooser, total)
	if !leftOut.ByContent() {
		b.tell("more than %d rows are known only by their transactions: delete them before you update them, rewrite the table or move the database", delivery.MaxNamed)
	}
	err := snapshot.ReadAll(ctx, table.Unsorted(others), func(row *table.Row, _ *table.RowError) error {
		leftOut.Add(row)
		return nil
	})
	return leftOut, err
}

// showLeftOut lists the statuses of the rows that the condition of q leaves
// out. If the condition meets no row, it also lists the values in the columns
// of the condition. It never shows payloads or keys.
func (b backfiller) showLeftOut(ctx context.Context, snapshot *table.Snapshot, q table.Query) error {
	met, err := snapshot.Count(ctx, q)
	if err != nil {
		return err
	}
	if met == 0 {
		b.tell("warning: the condition meets no row of %s. If it is wrong, run `walferry drop`, and then this command with another one", database.Published(q.Table))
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
				b.tell("in the rows of %s that are left out, %s is %s", t.Name, c.SQL, values)
			}
		}
		return nil
	})
}

// checkRelay looks for the work of a polling relay, if a backfill without a
// condition is about to publish rows. Records without an id cannot be matched
// with rows. Other producers write such records too, so it fails only if a
// table also has a status.
func (b backfiller) checkRelay(ctx context.Context, c *candidates, found searchResult) error {
	plainBackfill := b.backfill && !b.restart && b.Where == ""
	if !plainBackfill || found.missing == 0 {
		return nil
	}
	advice := ""
	err := c.snapshot.With(func(conn *pgx.Conn) error {
		first, _, err := firstRelayed(ctx, conn, c.queries)
		advice = first.Text
		return err
	})
	unnamed := plural.Sprintf("the topics have %d record{|s} without an id, which cannot be matched with rows", found.recordsWithoutID)
	switch {
	case err != nil:
		return err
	case found.recordsWithoutID > 0 && advice != "":
		return hint.Errorf(advice+". --where true publishes all rows", "%s: %d row{|s} would be published, perhaps for the second time", unnamed, found.missing)
	case found.recordsWithoutID > 0:
		b.Say("note: " + unnamed + ". If a polling relay wrote them, their rows are published again; --where leaves rows out")
	case advice != "":
		b.Say("note: " + advice)
	}
	return nil
}

// repeatsWarning is a format for Options.tell, whose arguments are a number of rows and a reason.
const repeatsWarning = "warning: %d row{|s} will be published, and may {be a repeat|all be repeats}, because %s. " +
	"An inbox may have forgotten old events (docs/guides/moving.md)"

// warnOfRepeats says how many rows a backfill is about to publish although a
// bridge may have sent them. A backfill relies on no earlier proof, so each row
// without a record counts. A repair has its own question.
func (b backfiller) warnOfRepeats(p plan, missing int64) {
	overCheckpoint := b.backfill && !b.restart && p.stored != nil
	if overCheckpoint && missing > 0 {
		b.tell(repeatsWarning, missing, "there is a checkpoint already")
	}
}

// warnOfTombstones tells the user at once how many rows of q have no payload.
func (b backfiller) warnOfTombstones(ctx context.Context, snapshot *table.Snapshot, q table.Query) error {
	var tables []*columnguess.Table
	err := snapshot.With(func(conn *pgx.Conn) (err error) {
		tables, err = shapes(ctx, conn, q)
		return err
	})
	if err != nil {
		return err
	}
	rule := columnguess.TombstonesOf(&b.DB.Database.Outbox[q.Source])
	condition := tables[0].TombstoneCondition(rule)
	if condition == "" {
		return nil
	}
	// The user's condition may end with a comment.
	q.Where = condition + " and (" + cmp.Or(q.Where, "true") + "\n)"
	n, err := snapshot.Count(ctx, q)
	for _, item := range tables[0].DescribeTombstones(rule, n) {
		b.Say("warning: " + item.Sentence())
	}
	return err
}

// warnOfOrder tells the user at once if updates may have changed the order of
// the rows of q.
func (b backfiller) warnOfOrder(ctx context.Context, snapshot *table.Snapshot, q table.Query) error {
	return snapshot.With(func(conn *pgx.Conn) error {
		warning, err := orderWarning(ctx, conn, q)
		if warning != "" {
			b.Say("warning: " + warning)
		}
		return err
	})
}

// checkEarlierLeftOutRows fails if an earlier backfill has left out rows that
// cannot be recognized in this cluster.
func checkEarlierLeftOutRows(streak *delivery.Streak, systemID string) error {
	m, err := streak.LeftOutRows()
	if m == nil || m.ByContent() || m.SystemID == systemID {
		return err
	}
	return hint.Errorf("give a condition with --where again. If those rows are deleted: --where true",
		"an earlier backfill has left out %d row{|s}, which cannot be recognized in another cluster", m.Rows)
}
