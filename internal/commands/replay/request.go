package replay

import (
	"cmp"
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
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Request says which events to replay. One of FromLSN, FromTime and FromName is set (FromTable needs none), and at most one of ToLSN, ToTime
// and ToName. Without an end, the replay ends at the bridge's current checkpoint.
type Request struct {
	// Positions are those of the events whose commits FromLSN and ToLSN are, if the operator has named events.
	Positions [2]event.Position

	FromLSN  event.LSN
	FromTime time.Time
	Ago      time.Duration // how long before the command FromTime is
	FromName string        // the name of a saved checkpoint to start from
	ToLSN    event.LSN
	ToTime   time.Time
	ToName   string // the name of a saved checkpoint to end at
}

func (q Request) hasStart() bool { return q.FromLSN != 0 || q.FromName != "" || !q.FromTime.IsZero() }

// HasEnd reports whether q ends before the last published event may have.
func (q Request) HasEnd() bool { return q.ToLSN != 0 || q.ToName != "" || !q.ToTime.IsZero() }

// NeedsCheckpoints reports whether q names a place in the WAL, which polling does not have.
func (q Request) NeedsCheckpoints() bool {
	return q.FromLSN != 0 || q.FromName != "" || q.ToLSN != 0 || q.ToName != ""
}

// Range selects transactions by their commit LSN and time.
type Range = state.ReplayRange

// contains reports whether a commit time is between r.Since and r.Until, inclusive.
func contains(r Range, committed time.Time) bool {
	return !committed.Before(r.Since) && (r.Until.IsZero() || !committed.After(r.Until))
}

// endedBefore reports whether a commit time is so far after r.Until that no later transaction can be in the range. Commit times may be
// out of commit order by up to the constant skew.
func endedBefore(r Range, committed time.Time) bool {
	return !r.Until.IsZero() && committed.Sub(r.Until) > skew
}

// resolve converts the request into a range of LSNs and commit times. It fails if that range is outside w, the WAL that can be replayed.
func (o *Options) resolve(w *Window, p *positions, found checkpoint.ServerState) (r Range, err error) {
	q := &o.Request
	end, endText, err := o.lsnOf(q.ToName, q.ToLSN, w, p, found)
	if err != nil {
		return r, err
	}
	start, startText, err := o.lsnOf(q.FromName, q.FromLSN, w, p, found)
	if err != nil {
		return r, err
	}
	if !q.FromTime.IsZero() {
		at := w.entryAt(q.FromTime.Add(-skew))
		if at == nil {
			return r, outsideWindow(w.String(), o.startsEarly(w, end), "time %s", q.FromTime.Format(time.RFC3339))
		}
		start = at.Pos
	}

	switch {
	case end != 0 && end < start:
		return r, hint.Errorf("choose a later --until", "%s is before %s, where the replay begins", endText, start)
	case start < w.From:
		return r, outsideWindow(w.lsns(), o.startsEarly(w, end), "%s", startText)
	case start > w.To:
		return r, outsideWindow(w.lsns(), "the bridge has not published that far: choose a start in that range", "%s", startText)
	case end > w.To:
		return r, outsideWindow(w.lsns(), o.endsLate(w, end), "%s", endText)
	case q.endsBefore(w):
		return r, outsideWindow(w.String(), "choose a later --until", "time %s", q.ToTime.Format(time.RFC3339))
	}
	// Events that had committed by ToTime, but are not yet published, are left to the bridge.
	return Range{From: start, To: cmp.Or(end, w.To), Since: q.FromTime, Until: q.ToTime}, nil
}

// lsnOf returns the LSN of one end of a request, which has a name, an LSN or neither, and the subject of a sentence about it.
func (o *Options) lsnOf(name string, lsn event.LSN, w *Window, p *positions, found checkpoint.ServerState) (_ event.LSN, text string, _ error) {
	if name == "" {
		return lsn, "LSN " + lsn.String(), nil
	}
	saved, err := p.saved(name)
	if err != nil {
		return 0, "", err
	}

	text = fmt.Sprintf("checkpoint %q, at %s,", name, saved.Pos)
	left, err := saved.CommonHistory(found)
	switch {
	case err != nil:
		return 0, "", err
	case left == 0:
		return 0, "", outsideWindow(w.lsns(), o.tableAdvice(), "%s is of timeline %d, and the server does not tell where that ended: it", text, saved.Timeline)
	case saved.Pos > left:
		return 0, "", outsideWindow(w.lsns(), o.tableAdvice(), "%s is in WAL that a promotion at %s has discarded: it", text, left)
	}
	return saved.Pos, text, nil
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
		"(hint: %s. Or choose a start before that copy was made)", name, saved.Pos, lsn, r.tableAdvice()))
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

// endsBefore reports whether q ends at a time before w.
func (q *Request) endsBefore(w *Window) bool {
	return !q.ToTime.IsZero() && len(w.entries) > 0 && q.ToTime.Before(w.entries[0].Time.Add(-skew))
}
