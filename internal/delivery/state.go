// Package delivery says which event is which, and what has become of it. prune, recover, reconcile, replay, status and doctor all ask it.
//
// Nothing is stored for an event that is simply delivered. A Streak says which transactions the bridge has streamed without a break, and the dead
// letters are the exceptions. A Book puts the two together, and Decide weighs that against the totals of the audit: start with rule.go.
// The same Facts give the Ruling on whether a repair publishes a row. LastValues knows
// whether a compacted topic has a newer value. See docs/adr/0013 and 0019.
//
// Its traps:
//   - A range could cover an event whose dead letter was not read yet, and prune would delete its row. So Open reads the ranges first.
//   - Running transactions may have IDs above a snapshot's xmax, and rows from before their table was published. So a range opens at nextSQL.
//   - The xmin of a catalog row is replaced by the next change, and a savepoint has a higher ID than its transaction. So parts are stored.
//   - An UPDATE gives a row a new transaction ID, and Postgres counts it late. So commands call Book.AwaitUpdates before they delete or settle.
//   - The totals count a dead letter, and an event that the broker loses later. So they prove nothing while Facts.MayBeLost is true.
//   - The streak and the totals count an ignored event too. So FormerlyIgnored keeps its row once its topic is no longer ignored.
//   - A topic that is deleted takes its acknowledged events with it. So Open compares the identities of topics.
//   - After a promotion or a restore, transaction IDs are used again. So Resume cuts the ranges.
//   - Compaction removes tombstones too, and a deleted key would come back. So recency compares with the rows of a key, not only with its last
//     record.
//   - An older standby deletes decisions that it cannot read. So a new stored value gets a new key, which ends with its version.
package delivery

// State is what has become of an event.
type State uint8

// The states of an event.
const (
	Unknown    State = iota // nothing proves that it was delivered, or that it was not
	DeadLetter              // an open dead letter
	Parked                  // an open dead letter that only waits for an earlier one of its key
	Delivered               // a broker has acknowledged it
	Superseded              // a compacted topic has, or had, a newer value of its key
	Discarded               // a person has given it up
	Waiting                 // the bridge gets it, but no checkpoint says yet that it has
	NeverSent               // the bridge does not get it, and its topic does not have it
	LeftOut                 // the condition of a backfill has left it out
	HeldBack                // polling has not sent it, and does so when it meets progress.where
	Ignored                 // its topic matches ignore.topics
)

func (s State) String() string {
	return [...]string{"unknown", "open dead letter", "parked", "delivered", "superseded", "discarded", "waiting", "never sent", "left out", "held back", "ignored"}[s]
}

// Resolved reports whether nothing is left to do for the event, so that its row may be deleted. Decide has the last word on that.
func (s State) Resolved() bool {
	return s == Delivered || s == Superseded || s == Discarded || s == LeftOut || s == Ignored
}

// Open reports whether the event is an open dead letter.
func (s State) Open() bool { return s == DeadLetter || s == Parked }

// Withheld reports whether no command but `walferry dlq retry` may publish the event, or `walferry replay` if it is LeftOut. None publishes it
// while it is Ignored.
func (s State) Withheld() bool {
	return s.Open() || s == Discarded || s == Superseded || s == LeftOut || s == HeldBack || s == Ignored
}

// Owed reports whether the event is neither resolved, nor kept as a dead letter, nor held back.
func (s State) Owed() bool { return !s.Resolved() && !s.Withheld() }

// Given returns the state of an event whose record was not found. certain is true if its topic would still have the record. That outweighs
// what was recorded: the topic may have been deleted, or the brokers may have lost records.
func (s State) Given(certain bool) State {
	if certain && !s.Withheld() {
		return NeverSent
	}
	return s
}
