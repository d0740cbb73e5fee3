// Package saga keeps the databases of several services consistent, with sagas, TCC (try, confirm, cancel) and timers. It needs only
// Postgres and the broker that walferry publishes to. The manual is docs/guides/sagas.md.
//
// Each service creates one [Engine], and runs it. The coordinator of a saga calls [Define], and each participant calls [Serve].
//
// # Rules for changes to this package
//
//   - A row and the messages that follow from it are committed together, under the lock of that row.
//   - A reply is the state of the participant's barrier. So any command may be repeated, and neither side needs an inbox.
//   - A saga ends only when each step that was sent has a reply that fits the outcome, or when a person resolves it.
//   - A saga that has not ended has a due time, or is stuck. Each update checks that.
//   - A due time is a column of the row that it belongs to, and all times come from Postgres.
//
// progress.go and receive.go have all decisions of the coordinator, and do no I/O.
package saga
