// Package delivery decides whether an outbox row may be deleted, and whether a
// repair must publish it.
//
// Begin with Decide in rule.go. It is a pure function of the Facts about one
// row. A row may be deleted if its delivery is proven, and nothing else needs
// it. Either of two proofs will do:
//
//   - The totals (package audit) count the rows that were published. They prove
//     a period of time in which the table has exactly those rows.
//   - The Streak has the ranges of transactions that the bridge has streamed
//     without a break. With polling, the row's own mark takes its place.
//
// All other files collect the Facts, through an Evidence. docs/adr/0019 has the
// reasons.
//
// Package prune deletes the rows. It asks Decide only about those that are
// older than keep, and that the bridge has passed. The one deletion that does
// not ask is that of a poller with `progress: {by: delete}`, which deletes a
// row in place of marking it as sent.
//
// # Files
//
//	rule.go, state.go       the rule, and the states of an event
//	facts.go, evidence*.go  from a row to its Facts
//	streak.go               the Streak, and how the bridge extends it
//	polled.go               what replaces the Streak with polling
//	doubts.go, parts.go     DDL and updates that put the Streak in doubt
//	topics.go, loss*.go     deleted topics, and the rows that went there
//	letters.go, parked.go   dead letters
//	leftout.go              rows that the user has excluded from publishing
//	moved.go                the doubts that outlast a move to another cluster
//	settle.go               what a repair or a person has accounted for
//
// # Words
//
//   - The bridge has passed a transaction if its stored progress is after that
//     transaction. This does not say that the source has sent the transaction's
//     rows.
//   - A row is accounted for if its event is resolved (State.Resolved) or is a
//     dead letter.
//   - A row is owed if a command has looked at it, and could not account for
//     it.
//   - A part is an outbox table, or one of its partitions at any level.
//   - A letter is a dead letter. It is open until it is published, discarded or
//     superseded.
//
// # Traps
//
//   - A range could cover an event whose dead letter was not read yet, and
//     prune would delete its row. So Open reads the ranges first.
//   - Running transactions may have IDs above a snapshot's xmax, and rows from
//     before their table was published. So a range opens at nextSQL.
//   - The xmin of a catalog row is replaced by the next change, and a savepoint
//     has a higher ID than its transaction. So parts are stored.
//   - An UPDATE gives a row a new transaction ID, and Postgres counts it late.
//     So commands call Evidence.AwaitUpdates before they delete or settle.
//   - A wraparound gives an old row the ID of a new one. So a doubt also holds
//     in later epochs: see wraparound.go.
//   - The totals count a dead letter, and an event that the broker loses later.
//     So they prove nothing while Facts.MayBeLost is true.
//   - The streak and the totals count an ignored event too. So package ignored
//     finds its row once its topic is no longer ignored.
//   - A topic that is deleted takes its acknowledged events with it. So Open
//     compares the identities of topics, and loss.go finds the rows that can
//     have gone there.
//   - After a promotion or a restore, transaction IDs are used again. So Resume
//     cuts the ranges.
//   - An older standby deletes decisions that it cannot read. So a new stored
//     value gets a new key, which ends with its version.
package delivery
