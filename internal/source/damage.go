package source

import "github.com/walferry/walferry/internal/health/flow"

// Damage says what keeps a bridge from starting, if `walferry init` or `walferry repair` can correct that.
type Damage struct {
	Cause error
	Kind  flow.Damage
	// NeedsMigration says that an outbox table is missing, and that the application may have to create it.
	NeedsMigration bool
	// Unbounded says that the checkpoint or the progress does not limit which rows may be missing, so that each row is a candidate.
	Unbounded bool

	// The rest is about a slot.
	HasSlot   bool
	Continues bool // there is a checkpoint that a recovery can continue
	Gap       bool // events may be missing between the checkpoint and what the slot sends
	// MayAwaitAdoption says that the slot works, has no checkpoint, and may be that of another program.
	MayAwaitAdoption bool
	// OtherCluster says that the state has come from another cluster, together with the database.
	OtherCluster bool
	// Unpublished are the tables whose rows may need a second repair, once they are in the publication and the bridge runs.
	Unpublished []string
}

// Halt returns the facts for a verdict. d may be nil. hint is the advice of the error that has the reason.
func (d *Damage) Halt(reason, hint string) *flow.Halt {
	h := &flow.Halt{Reason: reason, Hint: hint}
	if d != nil {
		h.Damage = d.Kind
		h.MayAwaitAdoption = d.MayAwaitAdoption
		h.OtherCluster = d.OtherCluster
		h.NeedsMigration = d.NeedsMigration
	}
	return h
}
