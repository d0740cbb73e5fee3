package wiring

import "github.com/walferry/walferry/internal/guard"

// Guarded returns what the guard needs to watch the database's slot.
func Guarded(o Options) guard.Target {
	return guard.Target{Slot: o.Database.Slot, Connect: o.ConnectSQL, Checkpoint: o.ReadCheckpoint, Patience: guard.Patience(o.Checkpoint.Interval)}
}
