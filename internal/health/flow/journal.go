package flow

import (
	"time"

	"github.com/rs/zerolog"
)

// remindEvery is how often the log repeats a warning whose cause lasts.
const remindEvery = 5 * time.Minute

// journal logs what changes between reports.
type journal struct {
	log                      zerolog.Logger
	stall, room, transaction subject
}

// subject is something that the log warns of.
type subject struct {
	cause  string // "" if there is nothing to warn of
	warned time.Time
}

// update notes the present cause. It reports whether a warning is due, and whether the last cause has just ended.
func (s *subject) update(cause string, now time.Time) (warn, over bool) {
	warn, over = cause != "" && (cause != s.cause || now.Sub(s.warned) >= remindEvery), cause == "" && s.cause != ""
	s.cause = cause
	if warn {
		s.warned = now
	}
	return warn, over
}

func (j *journal) note(r *Report, now time.Time) {
	if r.Blind { // the session logs why Postgres cannot be reached
		return
	}
	p, side := r.Progress, r.Progress.Side
	if side == Bridge { // it has logged its error
		side = ""
	}
	if warn, over := j.stall.update(string(side), now); warn {
		j.log.Warn().Str("side", string(side)).Str("hint", p.Cure).Msg("stalled: " + p.Reason)
	} else if over && p.Verdict == Flowing {
		j.log.Info().Msg("events move again")
	}

	level := ""
	switch {
	case !r.Room.Tight():
	case r.Room.Left == 0:
		level = "used up"
	case r.Room.Critical():
		level = "critical"
	default:
		level = "tight"
	}
	if warn, over := j.room.update(level, now); warn {
		j.log.Warn().Int64("left_bytes", r.Room.Left).Str("hint", r.Room.Cure()).Msg(r.Room.String())
	} else if over && r.WALStatus != "lost" {
		j.log.Info().Msg("the slot has room again")
	}

	xid := ""
	if r.HeldBackBy != nil && r.Room.Tight() { // with room to spare, a long transaction is ordinary
		xid = r.HeldBackBy.XID
	}
	if warn, _ := j.transaction.update(xid, now); warn {
		j.log.Warn().Str("hint", r.HeldBackBy.Cure()).Msg("the slot is held back by " + r.HeldBackBy.String())
	}
}
