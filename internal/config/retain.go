package config

import (
	"cmp"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// RetainLimits returns the limits of the retention slot. Without retain, they are those that `walferry config new` writes,
// and apply to a slot that an earlier or a newer configuration has created.
func (db *Database) RetainLimits() Retain {
	return cmp.Or(db.Retain, Retain{MaxBytes: 1 << 30, MaxAge: 24 * time.Hour})
}

// MayHaveRetention reports whether Postgres can have a slot named RetentionName. It would cut a longer name to that of another slot.
func (db *Database) MayHaveRetention() bool { return len(db.RetentionName()) <= maxIdentifier }

// MainSlot is the inverse of Database.RetentionName. It returns other names as they are.
func MainSlot(name string) string { return strings.TrimSuffix(name, retentionSuffix) }

// RetainSlack returns after how many bytes of new WAL MaxBytes advances the retention slot again.
func RetainSlack(r Retain) int64 { return int64(r.MaxBytes) / 8 }

// RetainCost says how much WAL the retention slot keeps at most, if r has MaxBytes. A running bridge looks at the end of WAL every 5 seconds, and
// a slot keeps WAL from a restart point on, which Postgres writes every 15 seconds.
func RetainCost(r Retain) string {
	return "up to " + humanize.IBytes(uint64(int64(r.MaxBytes)+RetainSlack(r))) + " of disk plus the WAL of about 20 seconds"
}
