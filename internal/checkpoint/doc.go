// Package checkpoint says what a checkpoint is and when it is written. A checkpoint is the progress of a bridge, stored apart from
// the slot before it is confirmed there. Postgres may forget confirmed LSNs in a crash, and cannot tell a slot from a later one of the
// same name. The checkpoint keeps duplicates few and makes gaps visible.
//
// Its traps:
//   - A restored backup or a copied disk has the same system identifier and timeline, but other events at the same LSNs. So Checkpoint.Resume also
//     compares the end of WAL, and Resume.Proves the last published transaction: see docs/adr/0008.
//   - While a session skips published events, its own progress is before the checkpoint, and a crash would repeat all in between. See Merge.
//   - With synchronous_commit = off, a transaction is visible before its commit record is written, and recover would miss its rows. So a snapshot is
//     stored only once the position has passed the WAL insert LSN that was read after it: see Keeper.Observe.
//   - With state in Postgres, each checkpoint makes WAL, which calls for the next. So progress without events is written rarely: see Keeper.postpones. Call
//     state.Hurry before you wait for it.
//   - A select may choose a tick although its context is done, and a stop would lose its last checkpoint. So Keeper.Run checks the context again.
package checkpoint
