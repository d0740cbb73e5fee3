package status

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/guard"
	"github.com/walferry/walferry/internal/source/poll"
)

// Polling is the state of a database with source: poll, in Postgres.
type Polling struct {
	Holder   string     `json:"holder,omitempty"`         // the instance that has the lease
	Waiting  poll.Count `json:"waiting_rows"`             // up to poll.MaxCount for each table
	HeldBack poll.Count `json:"held_back_rows,omitempty"` // by progress.where; has the same limit
	// Warnings are about rows that polling ignores, and about another relay.
	Warnings []string `json:"warnings,omitempty"`
	writes   int64
}

func readPolling(ctx context.Context, conn *pgx.Conn, db *poll.Database) (*Polling, error) {
	r, err := db.Entry.Read(ctx, conn)
	if err != nil {
		return nil, err
	}
	if err := r.Ended(); err != nil {
		return nil, err
	}
	p := &Polling{writes: r.Writes}
	if r.Held {
		p.Holder = r.Holder
	}
	if err := db.Inspect(ctx, conn); err != nil {
		return nil, err
	}
	if err := db.Check(ctx, conn, &r, nil); err != nil {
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

// judgePolling sets Polling and Progress. Call it when Bridge and Pause are set.
func (r *Report) judgePolling(ctx context.Context, o database.DB) error {
	db := poll.New(o)
	return o.WithSQL(ctx, func(conn *pgx.Conn) (err error) {
		if r.Polling, err = readPolling(ctx, conn, db); err != nil {
			if r.Bridge != nil {
				r.Progress = r.Bridge.Progress
			}
			return err
		}
		switch first := r.Polling; {
		case r.Pause != nil:
			r.Progress = &guard.Progress{Verdict: guard.Paused}
		case r.Bridge != nil && r.Bridge.Progress != nil && !r.Bridge.Progress.Is(guard.Unknown):
			r.Progress = r.Bridge.Progress
		case first.Holder == "" && first.Waiting > 0:
			r.Progress = &guard.Progress{Verdict: guard.Stalled, Side: guard.Bridge, Reason: "rows wait, and no instance polls", Cure: "`walferry run`"}
		case first.Holder == "":
		case first.Waiting == 0:
			r.Progress = &guard.Progress{Verdict: guard.Flowing}
		default:
			r.Progress = observe(ctx, conn, db, first, db.Interval+min(o.Checkpoint.Interval, db.Lease))
		}
		return nil
	})
}

// observe waits for another instance to store progress, which takes up to usual.
func observe(ctx context.Context, conn *pgx.Conn, db *poll.Database, first *Polling, usual time.Duration) *guard.Progress {
	for end, tick := time.Now().Add(observed), time.Tick(100*time.Millisecond); time.Now().Before(end); <-tick {
		now, err := db.Entry.Read(ctx, conn)
		if err != nil {
			return &guard.Progress{Verdict: guard.Unknown, Reason: err.Error()}
		}
		if now.Writes != first.writes {
			return &guard.Progress{Verdict: guard.Flowing}
		}
	}
	p := &guard.Progress{
		Verdict: guard.Stalled, Side: guard.Other, Seconds: observed.Seconds(),
		Reason: "rows wait, and " + first.Holder + " has stored no progress for " + observed.String(), Cure: "the log and the status page of that instance say why",
	}
	if usual > observed/2 {
		p.Verdict, p.Side = guard.Unknown, ""
	}
	return p
}
