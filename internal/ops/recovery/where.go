package recovery

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/quote"
	"github.com/walferry/walferry/internal/table"
)

// leaveOut finds the rows that the condition of a backfill leaves out. finish stores them, so that no later command takes them for lost.
func (r *recovery) leaveOut(ctx context.Context) error {
	if !r.backfill {
		return nil
	}
	if r.Where == "" {
		return r.checkEarlierOmission()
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
		others, total = append(others, q.Others()), total+n
	}
	r.omission = delivery.NewOmission(r.server.SystemID, r.snapshot.XIDs, total)
	if total == 0 {
		return nil
	}
	r.tell("the condition leaves out %d rows. recover and reconcile --repair will not publish them, and prune waits for `walferry settle --assume-delivered`", total)
	if !r.omission.ByContent() {
		r.tell("more than %d rows are known only by their transactions: delete them before you update them, rewrite the table or move the database", delivery.MaxNamed)
	}
	return r.snapshot.ReadAll(ctx, others, func(row *table.Row, _ *table.RowError) error {
		r.omission.Add(row)
		return nil
	})
}

// checkEarlierOmission fails if an earlier backfill has left out rows that cannot be recognized in this cluster.
func (r *recovery) checkEarlierOmission() error {
	m, err := r.streak.Omission()
	if m == nil || m.ByContent() || m.SystemID == r.server.SystemID {
		return err
	}
	return hint.Errorf("give a condition with --where again. If those rows are deleted: --where true",
		"an earlier backfill has left out %d rows, which cannot be recognized in another cluster", m.Rows)
}

// checkRelay looks for the work of a polling relay, if a backfill without a condition is about to publish rows. Records without an id cannot be
// matched with rows. Other producers write such records too, so it fails only if a table also has a status.
func (s *search) checkRelay(ctx context.Context) error {
	if !s.backfill || s.Where != "" || s.report.Missing == 0 {
		return nil
	}
	advice := ""
	err := s.snapshot.With(func(conn *pgx.Conn) (err error) {
		advice, err = RelayAdvice(ctx, conn, s.queries())
		return err
	})
	unnamed := fmt.Sprintf("the topics have %d records without an id, which cannot be matched with rows", s.unnamed)
	switch {
	case err != nil:
		return err
	case s.unnamed > 0 && advice != "":
		return hint.Errorf(advice+". --where true publishes all rows", "%s: %d rows would be published, perhaps for the second time", unnamed, s.report.Missing)
	case s.unnamed > 0:
		s.Say("note: " + unnamed + ". If a polling relay wrote them, their rows are published again; --where leaves rows out")
	case advice != "":
		s.Say("note: " + advice)
	}
	return nil
}

// RelayAdvice points to the condition of a backfill if one of the tables seems to be read by a polling relay. Otherwise it returns "".
func RelayAdvice(ctx context.Context, conn *pgx.Conn, queries []table.Query) (string, error) {
	for _, q := range queries {
		status, err := table.FindStatus(ctx, conn, q.Table.Schema, q.Table.Name)
		if err != nil {
			return "", err
		}
		if status.Column != "" {
			return fmt.Sprintf("if a polling relay notes in column %q of %s.%s what it has sent, publish only the other rows, as in `%s`",
				status.Column, q.Table.Schema, q.Table.Name, quote.Command("walferry init --backfill --where %s", status.Pending)), nil
		}
	}
	return "", nil
}
