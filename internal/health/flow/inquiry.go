package flow

// Inquiry is what a command has found out from the servers.
type Inquiry struct {
	Look
	Paused bool // a pause is stored
	// ToldOfLoss says that the instance has halted for a lost slot or a gap, which it can describe better than a Look.
	ToldOfLoss bool
	// Start is the first check of a start that fails. It is nil if they pass, or were not made because an instance runs.
	Start *Halt
	// Stop is why the last bridge with this configuration has ended, or nil. Only another start can tell whether the cause is gone.
	Stop *Halt
	// Refused is the error of such a check if Postgres has refused the role of the command, which may not be that of the bridge.
	Refused string
	// Unchecked is any other error that has ended these checks, and that may be that of the command alone.
	Unchecked string
	// TwoPrimaries is nil unless the DSN reaches two primaries of one cluster.
	TwoPrimaries *Refusal
	// OldPrimary is nil unless the server was never on the timeline of the checkpoint.
	OldPrimary *Refusal
	// Leader names a live instance that says that it leads, or is "".
	Leader string
	// Silent is not nil if the instance that holds the source gives no sign of life.
	Silent *Silent
	// Store and Broker are nil unless they do not answer the command. The broker need only be asked if NeedsBroker says so.
	Store, Broker *Outage
}

func (q *Inquiry) holderIsOverdue() bool { return q.Silent != nil && q.Silent.Overdue }

// RenameCopy is the advice for a copy of a server that has the configuration of the original.
const RenameCopy = "give the copy another `name` and other topics (docs/guides/moving.md#run-a-copy-beside-the-original)"

// IfCopy returns the advice for a server whose slot is not held by leader, an instance that says that it leads.
func IfCopy(leader string) string {
	return leader + " says that it leads. If this server is a copy of the one that it reads, " + RenameCopy
}

// cannotStream reports whether nobody reads the slot of this server, and nobody could.
func (q *Inquiry) cannotStream() bool {
	startFails := q.Start != nil && q.Start.Event == nil
	unusable := q.Dropped || q.Invalidated || q.ToldOfLoss || startFails
	return unusable && q.Holder == "" && !q.Polls
}
