package switchover

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// rows are the rows of a snapshot, with what polling has recorded about them.
type rows struct {
	snapshot *table.Snapshot

	// evidence tells the state of a row by the progress of polling and the dead letters.
	evidence *delivery.Evidence

	// pending selects the rows that polling has yet to send, in the order of polling.
	pending []table.Query

	// expiredLetters is the result of state.Expired before the dead letters were read.
	expiredLetters int64
}

// openRows opens the snapshot that a slot has exported. If exported is "", as in a dry run, it takes a new snapshot.
func (s *switchover) openRows(ctx context.Context, exported string, p *progress) (*rows, error) {
	cfg, err := s.DB.PG.Target(ctx)
	if err != nil {
		return nil, err
	}
	snapshot, err := table.Open(ctx, cfg, exported)
	if err != nil {
		return nil, err
	}
	expired, err := state.Expired(ctx, s.wal.Letters)
	if err != nil {
		snapshot.Close(ctx)
		return nil, err
	}
	evidence, err := delivery.Open(ctx, s.DB, delivery.StreakOf(s.DB, s.polled.ProofOf(&p.record, p.values)))
	if err != nil {
		snapshot.Close(ctx)
		return nil, err
	}
	pending := evidence.Classify(s.polled.Queries(p.record.Places))
	return &rows{snapshot: snapshot, evidence: evidence, pending: pending, expiredLetters: expired}, nil
}

func (r *rows) close(ctx context.Context) {
	r.evidence.Close()
	r.snapshot.Close(ctx)
}

// checkPending counts the pending rows, and collects their topics. It fails if a bridge would halt at a row. Otherwise
// the switch would publish the rows before that row, and then fail without storing their delivery.
func (s *switchover) checkPending(ctx context.Context, r *rows) (pending int64, writes commands.Writes, err error) {
	visit := func(row *table.Row, m *route.Message, broken *table.RowError) error {
		pending++
		if m != nil {
			writes.To(m.Topic)
		}
		if broken == nil || publish.Diverts(&s.DB.Database.Outbox[row.Event.Source].Routing, broken.Kind) {
			return nil
		}
		if known, err := r.evidence.Row(row); err != nil || known.Withheld() {
			return err
		}
		return hint.Errorf("correct the row, or let `walferry run` halt there and decide with `walferry dlq show`. Then run this command again", "%v", broken)
	}
	err = commands.ReadMessages(ctx, r.snapshot, route.New(s.DB.RouteConfig()), s.DB.Ignoring(), r.pending, visit)
	return pending, writes, err
}

// exceptions are the rows that are neither pending nor known to be delivered by walferry. They must be stored, because
// nothing looks at the status of a row after the switch. Both fields are nil if there is no store.
type exceptions struct {
	// leftOut has the rows that polling has left alone: another relay has marked them, or they have another status.
	leftOut *delivery.LeftOutRows

	// owed has the rows that polling has passed, but whose delivery is not proven.
	owed *delivery.Settlement
}

func (s *switchover) readExceptions(ctx context.Context, r *rows) (exceptions, error) {
	if s.polled.Store == nil {
		return exceptions{}, nil
	}
	if _, err := r.evidence.AwaitUpdates(ctx, s.DB, func(text string) { s.tell("%s", text) }); err != nil {
		return exceptions{}, err
	}
	var queries []table.Query
	for i := range s.polled.Tables {
		queries = append(queries, s.wal.Query(i))
	}
	queries = r.evidence.Classify(queries)
	var total int64
	for i, q := range queries {
		leftAlone := q
		leftAlone.Where = fmt.Sprintf("%s in ('%c', '%c')", q.Class, table.ClassEarlier, table.ClassOther)
		n, err := r.snapshot.Count(ctx, leftAlone)
		if err != nil {
			return exceptions{}, err
		}
		total += n
		if r.evidence.Doubts(s.polled.Tables[i].Name()) { // even a row that polling has sent may be owed
			queries[i].Where = fmt.Sprintf("%s <> '%c'", q.Class, table.ClassPending)
		} else {
			queries[i].Where = fmt.Sprintf("%s not in ('%c', '%c')", q.Class, table.ClassPending, table.ClassDelivered)
		}
	}
	owed := delivery.NewSettlement(s.wal, r.snapshot.XIDs, r.expiredLetters)
	leftOut := delivery.NewLeftOutRows(s.server.SystemID, r.snapshot.XIDs, total)
	leftOut.Polled = true
	leftOut.Settled = true // these rows need no `walferry settle` if another relay has delivered all of them
	if !leftOut.ByContent() {
		s.tell("note: the %d row{|s} that polling has left alone {is|are} known only by their transactions: delete them before you update them, rewrite the table or move the database", total)
		for i := range queries {
			queries[i] = withoutPayload(queries[i])
		}
	}
	err := r.snapshot.ReadAll(ctx, table.Unsorted(queries), func(row *table.Row, _ *table.RowError) error {
		switch r.evidence.ByStreak(row) {
		case delivery.LeftOut:
			leftOut.Add(row)
			markedByOtherRelay := row.Class == table.ClassEarlier
			leftOut.Settled = leftOut.Settled && markedByOtherRelay && !r.evidence.MayBeLost(row.Table(), row.XID)
		case delivery.Unknown:
			owed.Owe(row.Table(), row.XID)
		}
		return nil
	})
	return exceptions{leftOut: leftOut, owed: owed}, err
}

// withoutPayload returns a query whose rows have a NULL payload. The other columns still tell the topic of a row.
func withoutPayload(q table.Query) table.Query {
	q.Table.Columns = slices.Clone(q.Table.Columns)
	q.Table.Columns[decode.RolePayload].Name = ""
	return q
}

// publish publishes the pending rows in the order of polling, and waits for their acknowledgements.
func (s *switchover) publish(ctx context.Context, r *rows) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	if err := ignored.Note(ctx, s.DB); err != nil {
		return err
	}
	r.evidence.Keys.Passed() // the pending rows follow all dead letters
	out, err := publish.Start(ctx, publish.Options{
		DB:       s.DB,
		Rules:    publish.Rules{Parked: r.evidence.Keys},
		Server:   s.server,
		Evidence: r.evidence,
		Open:     publish.To(s.DB.Broker, delivery.Noting(s.wal, s.DB.PublishingRows())),
		Fail:     fail,
		Timeout:  s.Timeout,
	})
	if err != nil {
		return err
	}
	defer out.Close()
	err = r.snapshot.ReadAll(ctx, r.pending, func(row *table.Row, broken *table.RowError) error {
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

// markPublished marks the published rows after a failure, so that a poller or a second run does not repeat them. The
// temporary slot is never read then. A switch that succeeds must mark no row, because the slot would send what a mark
// writes: a row that moves to another partition is an INSERT there.
func (s *switchover) markPublished(ctx context.Context, lease *poll.Lease, snapshot *table.Snapshot) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.Timeout)
	defer cancel()
	if unmarked, err := lease.MarkPending(ctx, s.conn, snapshot); err != nil {
		s.tell("note: rows may be published again: %v", err)
	} else if unmarked > 0 {
		s.tell("note: %d {row is|rows are} published again, because {it was|they were} locked and could not be marked", unmarked)
	}
}
