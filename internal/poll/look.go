package poll

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source"
)

// Status implements source.Source.
func (s Source) Status(ctx context.Context, running *monitor.Status) (status source.Status, err error) {
	look := &status.Look
	look.Polls = true
	err = s.of.PG.With(ctx, func(conn *pgx.Conn) error {
		r, err := s.db.Entry.Read(ctx, conn)
		if err != nil {
			return err
		}
		status.Polling, err = s.count(ctx, conn, &r)
		if err != nil {
			return err
		}
		look.Holder = status.Polling.Holder
		look.Waits = status.Polling.Waiting > 0
		untold := running == nil || running.Progress.Blank()
		if untold && r.Held && look.Waits {
			s.observe(ctx, conn, &r, look)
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

// observe waits for the instance that holds the lease in first to store progress.
func (s Source) observe(ctx context.Context, conn *pgx.Conn, first *Record, look *guard.Look) {
	for began := time.Now(); time.Since(began) < guard.LookFor; wait.For(ctx, 100*time.Millisecond) {
		now, err := s.db.Entry.Read(ctx, conn)
		if err != nil {
			look.Problem = err.Error()
			return
		}
		if now.Writes != first.Writes {
			look.Moves = true
			return
		}
	}
	if usual := s.db.Interval + min(s.db.SaveEvery, s.db.Lease); usual <= guard.LookFor/2 {
		look.Still = guard.LookFor
	}
}
