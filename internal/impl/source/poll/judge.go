package poll

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/source"
)

// Status implements source.Source.
func (s Source) Status(ctx context.Context, running *monitor.Status, paused bool) (status source.Status, err error) {
	var told *guard.Judgement
	if running != nil {
		told = running.Progress
	}
	err = s.of.WithSQL(ctx, func(conn *pgx.Conn) error {
		r, err := s.db.Entry.Read(ctx, conn)
		if err == nil {
			status.Polling, err = s.count(ctx, conn, &r)
		}
		if err != nil {
			status.Progress = told
			return err
		}
		status.Free = status.Polling.Holder == ""
		switch waits := status.Polling.Waiting > 0; {
		case paused && (told == nil || !told.Halted):
			status.Progress = &guard.Judgement{Verdict: guard.Paused}
		case !told.Blank():
			status.Progress = told
		case status.Free && waits:
			status.Progress = &guard.Judgement{Verdict: guard.Stalled, Side: guard.Bridge, Reason: "rows wait, and no instance polls", Cure: "`walferry run`"}
		case status.Free:
		case !waits:
			status.Progress = &guard.Judgement{Verdict: guard.Flowing}
		default:
			status.Progress = s.observe(ctx, conn, &r)
		}
		return nil
	})
	return status, err
}

// count checks the tables against r, and counts the rows that are not delivered.
func (s Source) count(ctx context.Context, conn *pgx.Conn, r *Record) (*source.PollingStatus, error) {
	if err := r.Ended(); err != nil {
		return nil, err
	}
	db, p := s.db, &source.PollingStatus{}
	if r.Held {
		p.Holder = r.Holder
	}
	if err := db.Inspect(ctx, conn); err != nil {
		return nil, err
	}
	if err := db.Check(ctx, conn, r, nil); err != nil {
		return nil, err
	}
	for i := range db.Tables {
		t := &db.Tables[i]
		waiting, err := t.At(r.Places[t.Name()]).Waiting(ctx, conn)
		if err != nil {
			return nil, err
		}
		held, err := t.HeldBack(ctx, conn)
		if err != nil {
			return nil, err
		}
		p.Waiting, p.HeldBack = p.Waiting+waiting, p.HeldBack+held
		for _, f := range t.At(r.Places[t.Name()]).Notices() {
			p.Warnings = append(p.Warnings, f.Found+": "+f.Why+" (hint: "+strings.Join(f.Cure, " ")+")")
		}
	}
	return p, nil
}

// observed is how long rows must wait for another instance, while its progress stands still, to count as stalled.
const observed = 5 * time.Second

// observe waits for the instance that holds the lease in first to store progress.
func (s Source) observe(ctx context.Context, conn *pgx.Conn, first *Record) *guard.Judgement {
	for end, tick := time.Now().Add(observed), time.Tick(100*time.Millisecond); time.Now().Before(end); <-tick {
		now, err := s.db.Entry.Read(ctx, conn)
		if err != nil {
			return &guard.Judgement{Verdict: guard.Unknown, Reason: err.Error()}
		}
		if now.Writes != first.Writes {
			return &guard.Judgement{Verdict: guard.Flowing}
		}
	}
	p := &guard.Judgement{
		Verdict: guard.Stalled, Side: guard.Other, Seconds: observed.Seconds(),
		Reason: "rows wait, and " + first.Holder + " has stored no progress for " + observed.String(), Cure: "the log and the status page of that instance say why",
	}
	if usual := s.db.Interval + min(s.db.SaveEvery, s.db.Lease); usual > observed/2 {
		p.Verdict, p.Side = guard.Unknown, ""
	}
	return p
}
