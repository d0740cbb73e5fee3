// Package delivery says what has become of an event, and so whether its row is kept, deleted or sent again.
//
// Nothing is stored for an event that is simply delivered. A Streak says which transactions the bridge has streamed
// without a break, and the dead letters are the exceptions. Evidence combines the two into the State of a row, and adds
// what the totals of the audit say. The result is the row's Facts. Decide turns these into the row's PruneDecision, and
// Facts.MayBeMissing says whether a repair publishes the row. See docs/adr/0019.
//
// Read rule.go first, then facts.go, evidence.go, streak.go and doubts.go. With polling, polled.go replaces the last two.
// LastValues is a separate subject: it knows whether a compacted topic has a newer value of a key.
//
// Its words:
//   - The bridge has passed a transaction if its stored progress is after that transaction. This does not say that the
//     source has sent the transaction's rows.
//   - A row is accounted for if its event is resolved (State.Resolved) or is a dead letter.
//   - A row is owed if a command has looked at it, and could not account for it.
//   - A part is an outbox table, or one of its partitions at any level.
//   - A letter is a dead letter. It is open until it is published, discarded or superseded.
//
// Its traps:
//   - A range could cover an event whose dead letter was not read yet, and prune would delete its row. So Open reads
//     the ranges first.
//   - Running transactions may have IDs above a snapshot's xmax, and rows from before their table was published. So a
//     range opens at nextSQL.
//   - The xmin of a catalog row is replaced by the next change, and a savepoint has a higher ID than its transaction.
//     So parts are stored.
//   - An UPDATE gives a row a new transaction ID, and Postgres counts it late. So commands call Evidence.AwaitUpdates
//     before they delete or settle.
//   - A wraparound gives an old row the ID of a new one. So a doubt also holds in later epochs: see wraparound.go.
//   - The totals count a dead letter, and an event that the broker loses later. So they prove nothing while
//     Facts.MayBeLost is true.
//   - The streak and the totals count an ignored event too. So FormerlyIgnored keeps its row once its topic is no
//     longer ignored.
//   - A topic that is deleted takes its acknowledged events with it. So Open compares the identities of topics, and
//     loss.go finds the rows that can have gone there.
//   - After a promotion or a restore, transaction IDs are used again. So Resume cuts the ranges.
//   - Compaction removes tombstones too, and a deleted key would come back. So recency compares with the rows of a key,
//     not only with its last record.
//   - An older standby deletes decisions that it cannot read. So a new stored value gets a new key, which ends with its
//     version.
package delivery
