package flow

import (
	"fmt"
	"time"

	"github.com/walferry/walferry/replication"
)

// Room says how far a slot is from max_slot_wal_keep_size. Once it is used up, the next checkpoint of Postgres may invalidate the slot.
type Room struct {
	Limit int64   `json:"limit_bytes"`
	Left  int64   `json:"left_bytes"`
	Used  float64 `json:"used"` // the share of Limit; above 1 if the slot is past it
	// Seconds is the time until Left is used up, at the rate of the last minutes. It is 0 if the slot does not grow, or if that is not known.
	Seconds float64 `json:"left_seconds,omitempty"`
}

const (
	// From the share tight on, a slot is worth a warning. From critical on, it needs a person.
	tight, critical = 0.5, 0.8
	segment         = 16 << 20
	// trendAfter is the shortest time that a rate is taken from. restart_lsn moves in steps, about 15 s apart.
	trendAfter = 30 * time.Second
)

// RoomOf returns the room of a slot, or nil if it has no limit or is lost.
func RoomOf(slot *replication.Slot) *Room {
	if slot.KeepLimit < 0 || slot.RestartLSN == 0 || slot.WALStatus == "lost" {
		return nil
	}
	kept := slot.RestartLag()
	// safe_wal_size is up to a segment more than the setting leaves. Beyond that, wal_keep_size has raised the limit.
	limit := max(slot.KeepLimit, kept+slot.SafeWALSize-segment, 1)
	return &Room{Limit: limit, Left: max(0, limit-kept), Used: float64(kept) / float64(limit)}
}

func room(samples []Sample) *Room {
	last := &samples[len(samples)-1]
	r := RoomOf(&last.Slot)
	if r == nil {
		return nil
	}
	// Only what the slot has gained since it was smallest: WAL that it has given back since then says nothing of what comes.
	from := last
	for i := len(samples) - 1; i >= 0 && last.At.Sub(samples[i].At) <= memory; i-- {
		if samples[i].Slot.RestartLag() < from.Slot.RestartLag() {
			from = &samples[i]
		}
	}
	if took, grown := last.At.Sub(from.At), last.Slot.RestartLag()-from.Slot.RestartLag(); took >= trendAfter && grown > 0 {
		r.Seconds = float64(r.Left) / float64(grown) * took.Seconds()
	}
	return r
}

// Tight reports whether half of the room is used. r may be nil.
func (r *Room) Tight() bool { return r != nil && r.Used >= tight }

// Critical reports whether the slot will soon be lost unless a person acts. r may be nil.
func (r *Room) Critical() bool { return r != nil && r.Used >= critical }

func (r *Room) String() string {
	text := fmt.Sprintf("the slot keeps %.0f %% of its limit of %s: ", 100*r.Used, size(r.Limit))
	if r.Left == 0 {
		return text + "the next checkpoint of Postgres may invalidate it"
	}
	text += size(r.Left) + " are left"
	switch left := r.Seconds; {
	case left == 0:
	case left > 48*3600:
		text += ", for more than two days at this rate"
	default:
		text += fmt.Sprintf(", for about %s at this rate", rough(left))
	}
	return text
}

// Cure returns how to gain time.
func (r *Room) Cure() string {
	return fmt.Sprintf("if the disk of Postgres has the space, gain time with `ALTER SYSTEM SET max_slot_wal_keep_size = '%dMB'` and `SELECT pg_catalog.pg_reload_conf()`",
		int64(2*max(1, r.Used)*float64(r.Limit))>>20+1)
}

// rough formats a number of seconds in its largest unit.
func rough(seconds float64) string {
	switch {
	case seconds < 120:
		return fmt.Sprintf("%.0f s", seconds)
	case seconds < 2*3600:
		return fmt.Sprintf("%.0f min", seconds/60)
	}
	return fmt.Sprintf("%.0f h", seconds/3600)
}
