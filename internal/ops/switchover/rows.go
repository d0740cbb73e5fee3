package switchover

import (
	"cmp"
	"context"
	"fmt"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/route"
)

// account is what is known of the rows before the border. After it nothing looks at a row's status, so the exceptions are stored.
type account struct {
	book        *delivery.Book
	pending     int64
	expired     int64
	leftOutRows *delivery.LeftOutRows // the rows that polling has left alone
	owed        *delivery.Settlement  // the rows that are not known to be delivered
}

func (s *switchover) openBook(ctx context.Context) (err error) {
	if s.account.expired, err = state.Expired(ctx, s.wal.Letters); err == nil {
		s.account.book, err = delivery.Open(ctx, s.DB, delivery.StreakOf(s.DB, s.db.ProofOf(&s.record, s.values)))
	}
	return err
}

// pending returns the queries for the rows that are not delivered.
func (s *switchover) pending() []table.Query {
	return s.account.book.Classify(s.db.Queries(s.record.Places))
}

// screen counts the pending rows, and fails if a bridge would halt at one. So nothing is published whose delivery is not stored afterwards.
func (s *switchover) screen(ctx context.Context) error {
	return ops.ReadMessages(ctx, s.snapshot, route.New(s.RouteConfig()), s.Ignoring(), s.pending(), func(row *table.Row, m *route.Message, broken *table.RowError) error {
		if m != nil {
			s.writes.To(m.Topic)
		}
		if s.account.pending++; broken == nil || publish.Diverts(&s.Database.Outbox[row.Event.Source].Routing, broken.Kind) {
			return nil
		}
		if known, err := s.account.book.Row(row); err != nil || known.Withheld() {
			return err
		}
		return hint.Errorf("correct the row, or let `walferry run` halt there and decide with `walferry dlq show`. Then run this command again", "%v", broken)
	})
}

// readExceptions finds the rows of the snapshot that are neither pending nor known to be delivered by walferry.
func (s *switchover) readExceptions(ctx context.Context) error {
	if err := ops.Steps(ctx, s.openBook, s.screen); err != nil || s.db.Store == nil {
		return err
	}
	a, total := &s.account, int64(0)
	queries := a.book.Classify(s.wal.Queries())
	for i := range queries {
		q := &queries[i]
		q.Where = fmt.Sprintf("%s in ('%c', '%c')", q.Class, table.ClassEarlier, table.ClassOther)
		n, err := s.snapshot.Count(ctx, *q)
		if err != nil {
			return err
		}
		total, q.Where = total+n, fmt.Sprintf("%s not in ('%c', '%c')", q.Class, table.ClassPending, table.ClassDelivered)
		if a.book.Doubts(s.db.Tables[i].Name()) {
			q.Where = fmt.Sprintf("%s <> '%c'", q.Class, table.ClassPending)
		}
	}
	a.leftOutRows, a.owed = delivery.NewLeftOutRows(s.server.SystemID, s.snapshot.XIDs, total), delivery.NewSettlement(s.wal, s.snapshot.XIDs, a.expired)
	a.leftOutRows.Polled, a.leftOutRows.Settled = true, true
	if !a.leftOutRows.ByContent() {
		s.tell("note: the %d row{|s} that polling has left alone {is|are} known only by their transactions: delete them before you update them, rewrite the table or move the database", total)
	}
	return s.snapshot.ReadAll(ctx, queries, func(row *table.Row, _ *table.RowError) error {
		switch a.book.ByClass(row.Table(), row.Class, row.XID) {
		case delivery.LeftOut:
			a.leftOutRows.Add(row)
			a.leftOutRows.Settled = a.leftOutRows.Settled && row.Class == table.ClassEarlier && !a.book.MayBeLost(row.Table(), row.XID)
		case delivery.Unknown:
			a.owed.Owe(row.Table(), row.XID)
		}
		return nil
	})
}

// publish publishes the pending rows in the order of polling, and waits for their acknowledgements.
func (s *switchover) publish(ctx context.Context) error {
	if s.account.pending == 0 {
		return nil
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	o, book := s.DB, s.account.book
	if err := delivery.NoteIgnoredTopics(ctx, o); err != nil {
		return err
	}
	book.Keys.Passed()
	out, err := publish.Start(ctx, publish.Options{
		DB: o, Rules: publish.Rules{Parked: book.Keys}, Server: s.server, Book: book,
		Open: publish.To(o.Broker, delivery.Noting(s.wal, o.PublishingRows())), Fail: fail, Timeout: s.Timeout,
	})
	if err != nil {
		return err
	}
	defer out.Close()
	err = s.snapshot.ReadAll(ctx, s.pending(), func(row *table.Row, broken *table.RowError) error {
		if _, err := out.Row(ctx, row, broken); err != nil {
			return err
		}
		return context.Cause(ctx)
	})
	if err == nil {
		err = out.Finish(ctx)
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	s.tell("published the last %d row{|s} of polling", out.Counts[delivery.Delivered])
	for _, line := range out.Counts.Lines() {
		s.Say(line)
	}
	return nil
}

// endPolling stores all that the slot needs. The slot would send what a mark writes: a row that moves to another partition is an INSERT there.
// So the rows that were published are marked only after a failure, when this slot is never read, and a poller or a second run would repeat them.
func (s *switchover) endPolling(ctx context.Context) error {
	defer s.snapshot.Close(ctx)
	err := ops.Steps(ctx, s.pass, s.fence, s.writeCheckpoint)
	if err != nil {
		s.markPublished(ctx)
	}
	return err
}

func (s *switchover) pass(ctx context.Context) error { return s.lease.Pass(ctx, s.conn, s.snapshot) }

func (s *switchover) markPublished(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.Timeout)
	defer cancel()
	if unmarked, err := s.lease.MarkPending(ctx, s.conn, s.snapshot); err != nil {
		s.tell("note: rows may be published again: %v", err)
	} else if unmarked > 0 {
		s.tell("note: %d {row is|rows are} published again, because {it was|they were} locked and could not be marked", unmarked)
	}
}
