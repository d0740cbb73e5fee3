package replay

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// Request says which events to replay. One of FromLSN, FromTime and FromName is set (FromTable needs none), and at most one of ToLSN and ToTime. If
// neither ToLSN nor ToTime is set, the replay ends at the bridge's current checkpoint.
type Request struct {
	// Positions are those of the events whose commits FromLSN and ToLSN are, if the operator has named events.
	Positions [2]event.Position

	FromLSN  event.LSN
	FromTime time.Time
	FromName string // the name of a saved checkpoint to start from
	ToLSN    event.LSN
	ToTime   time.Time
}

func (q Request) hasStart() bool { return q.FromLSN != 0 || q.FromName != "" || !q.FromTime.IsZero() }

// Range selects the transactions with From <= commit LSN < To and Since <= commit time <= Until, according to Postgres' clock. A zero
// Since or Until leaves that side of the time range open.
type Range struct {
	From  event.LSN `json:"from"`
	To    event.LSN `json:"to"`
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`
}

// contains reports whether a commit time is between r.Since and r.Until, inclusive.
func (r *Range) contains(committed time.Time) bool {
	return !committed.Before(r.Since) && (r.Until.IsZero() || !committed.After(r.Until))
}

// endedBefore reports whether a commit time is so far after r.Until that no later transaction can be in the range. Commit times may be
// out of commit order by up to the constant skew.
func (r *Range) endedBefore(committed time.Time) bool {
	return !r.Until.IsZero() && committed.Sub(r.Until) > skew
}

// resolve converts the request into a range of LSNs and commit times. It fails if that range is outside w, the WAL that can be replayed.
func (o *Options) resolve(w *Window, p *positions, found checkpoint.ServerState) (r Range, err error) {
	q := &o.Request
	r.To = w.To
	what := ""
	switch {
	case q.FromName != "":
		saved, err := commands.SavedCheckpoint(p.values, p.key, q.FromName)
		if err != nil {
			return r, err
		}
		left, err := saved.CommonHistory(found)
		switch {
		case err != nil:
			return r, err
		case left == 0:
			return r, outsideWindow(w, chooseAnother, "checkpoint %q, at %s, is of timeline %d, and the server does not tell where that ended: it", q.FromName, saved.Pos, saved.Timeline)
		case saved.Pos > left:
			return r, outsideWindow(w, chooseAnother, "checkpoint %q, at %s, is in WAL that a promotion at %s has discarded: it", q.FromName, saved.Pos, left)
		}
		r.From, what = saved.Pos, fmt.Sprintf("checkpoint %q, at %s,", q.FromName, saved.Pos)
	case !q.FromTime.IsZero():
		at := w.entryAt(q.FromTime.Add(-skew))
		if at == nil {
			return r, outsideWindow(w, o.nearest(w, true), "time %s", q.FromTime.Format(time.RFC3339))
		}
		r.From, r.Since = at.Pos, q.FromTime
	default:
		r.From, what = q.FromLSN, "LSN "+q.FromLSN.String()
	}
	switch {
	case r.From < w.From:
		return r, outsideWindow(w, o.nearest(w, true), "%s", what)
	case r.From > w.To:
		return r, outsideWindow(w, "the bridge has not published that far: choose a start in that range", "%s", what)
	case q.ToLSN != 0 && q.ToLSN > w.To:
		return r, outsideWindow(w, o.nearest(w, false), "LSN %s", q.ToLSN)
	case q.ToLSN != 0 && q.ToLSN < r.From:
		return r, hint.Errorf("choose a later --to-lsn", "LSN %s is before %s, where the replay begins", q.ToLSN, r.From)
	case q.ToLSN != 0:
		r.To = q.ToLSN
	case q.endsBefore(w):
		return r, outsideWindow(w, "choose a later --until, or "+fromTable, "time %s", q.ToTime.Format(time.RFC3339))
	case !q.ToTime.IsZero():
		r.Until = q.ToTime // events committed by ToTime but not yet published are left to the bridge
	}
	return r, nil
}

// warnIfSetBack warns if the replay starts at a saved checkpoint that a restore may have discarded. It does not refuse: a restored slot may
// be behind the end of the restored WAL, so that the bridge also goes back before valid checkpoints.
func (r *run) warnIfSetBack() {
	name := r.Request.FromName
	saved, err := commands.SavedCheckpoint(r.positions.values, r.positions.key, name)
	if err != nil { // the replay has another kind of start
		return
	}
	lsn := commands.SetBack(saved, r.positions.checkpoints())
	if lsn == 0 {
		return
	}
	r.warn(fmt.Sprintf("events since checkpoint %q may be missing: it is at %s, but a later checkpoint is at %s, as after a restore from an older copy "+
		"(hint: choose a start before that copy was made, or %s)", name, saved.Pos, lsn, fromTable))
}

// checkPositions refuses the position of an event that this server never had, because its LSN means other transactions here.
func (q Request) checkPositions(ctx context.Context, db database.DB) error {
	if q.Positions[0].SystemID == "" && q.Positions[1].SystemID == "" {
		return nil
	}
	return db.PG.With(ctx, func(conn *pgx.Conn) error {
		server, err := replication.ReadServer(ctx, conn)
		if err != nil {
			return err
		}
		timelines, err := replication.ReadTimelines(ctx, pg.TargetOf(conn), server)
		if err != nil {
			return err
		}
		for _, at := range q.Positions {
			if here := timelines.Of(at.CommitLSN); at.SystemID != "" && (at.SystemID != server.SystemID || at.Timeline != here) {
				return hint.Errorf("check --config and --database, or choose the range by time",
					"event %s is from another cluster or timeline: on this server, a position at that LSN begins with %s/%d", at, server.SystemID, here)
			}
		}
		return nil
	})
}

// endsBefore reports whether q asks only for WAL that is older than w.
func (q *Request) endsBefore(w *Window) bool {
	if q.ToTime.IsZero() {
		return q.ToLSN != 0 && q.ToLSN <= w.From
	}
	return len(w.entries) > 0 && q.ToTime.Before(w.entries[0].Time.Add(-skew))
}
