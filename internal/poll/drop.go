package poll

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// Removals implements source.Source.
func (s Source) Removals(ctx context.Context, d source.Drop) ([]source.Removal, error) {
	r, err := s.db.Entry.Read(ctx, d.Conn)
	switch {
	case errors.Is(err, ErrNotSetUp):
		return nil, nil
	case r.Switched != "": // the stored values may be those of the slot
		return nil, r.Ended()
	case r.Held:
		return nil, hint.Errorf("stop `walferry run` first, every instance of it. After a kill, wait for poll.lease", "%s polls", r.Holder)
	case err != nil && r.Version == 0:
		return nil, err
	}
	lost := "a later walferry publishes all rows that are not marked or deleted, and takes the others for delivered"
	switch open, err := s.openLetters(ctx, d, &r); {
	case errors.As(err, new(*GapError)) && !d.Tables:
		return nil, err
	case err != nil:
		lost += ". It is not known whether some of them are open dead letters"
	case open > 0 && !d.Tables:
		return nil, hint.Errorf("`walferry dlq list` shows them, and `walferry dlq retry` publishes or discards them",
			"nothing was dropped: %d dead {letter is|letters are} open, and a later walferry may take {its row|their rows} for delivered", open)
	case open > 0:
		lost = plural.Sprintf("%d dead {letter is|letters are} open", open)
	case !d.Tables:
		switch t, err := s.doubtedMarks(ctx, d.Conn); {
		case err != nil:
			lost += ". It is not known whether the broker has lost some of them"
		case t != nil:
			return nil, hint.Errorf(delivery.HowToSettle,
				"nothing was dropped: marked rows of table %s are not known to be delivered, and a later walferry would take them for delivered", t.SQLName())
		}
	}
	remove := func(ctx context.Context) error { return s.db.Entry.Remove(ctx, d.Conn) }
	return []source.Removal{{What: "the progress of polling in schema walferry_poll", Lost: lost, Do: remove, Essential: true}}, nil
}

// openLetters counts the open dead letters. It fails if the store may not have those of r.
func (s Source) openLetters(ctx context.Context, d source.Drop, r *Record) (int64, error) {
	if err := d.CheckOwner(ctx); errors.As(err, new(*source.ForeignError)) {
		return 0, err
	}
	values, err := s.db.Values(ctx)
	if err != nil {
		return 0, err
	}
	if err := s.db.checkLetters(r, values); err != nil {
		return 0, err
	}
	counts, err := delivery.Count(ctx, s.of, nil)
	return counts.Open, err
}

// doubtedMarks returns a table whose marked rows are in doubt, or nil. Its marks outlast a drop, and the doubt does not.
func (s Source) doubtedMarks(ctx context.Context, conn *pgx.Conn) (*Table, error) {
	if !slices.ContainsFunc(s.db.Tables, func(t Table) bool { return t.Progress.Marks() }) {
		return nil, nil
	}
	r, values, err := s.db.Look(ctx, conn)
	if err != nil {
		return nil, err
	}
	evidence, err := delivery.Open(ctx, s.of, delivery.StreakOf(s.of, s.db.ProofOf(&r, values)))
	if err != nil {
		return nil, err
	}
	defer evidence.Close()
	for i := range s.db.Tables {
		t := &s.db.Tables[i]
		if !t.Progress.Marks() || !evidence.Doubts(t.Name()) {
			continue
		}
		if has, known, err := t.hasRow(ctx, conn, t.At(r.Places[t.Name()]).Delivered()); has || !known || err != nil {
			return t, err
		}
	}
	return nil, nil
}

// DropTable drops an outbox table. It also drops the functions of polling's triggers on it, unless another table uses them or another role owns them.
func DropTable(ctx context.Context, conn *pgx.Conn, t replication.Table) error {
	return searchpath.Exec(ctx, conn, "do "+literal(fmt.Sprintf(`declare functions oid[]; unused regprocedure;
	begin
		select pg_catalog.array_agg(tgfoid) into functions from pg_catalog.pg_trigger join pg_catalog.pg_proc p on p.oid = tgfoid
			where tgrelid = %s::regclass::oid and tgname in (%s, %s) and pg_catalog.starts_with(proname, tgname);
		drop table %s;
		for unused in select oid from pg_catalog.pg_proc p where oid = any(functions) and pg_has_role(proowner, 'usage')
			and not exists (select from pg_catalog.pg_trigger where tgfoid = p.oid)
		loop
			execute 'drop function ' || unused::text;
		end loop;
	end`, literal(t.String()), literal(stampTrigger), literal(notifyTrigger), t)))
}
