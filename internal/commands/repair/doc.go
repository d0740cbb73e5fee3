// Package repair publishes the outbox rows that may be missing, on any broker:
// `walferry repair`. The command first calls Inspect, which finds out whether
// the bridge can start.
//
//   - If it can, Run (repair.go) looks for unsent rows. If the broker can be
//     read back, package reconcile compares the rows with its records.
//     Otherwise a resend.Survey sends all rows that delivery.Decide leaves in
//     doubt.
//   - If it cannot, as after a lost slot, Restore (restore.go) corrects that,
//     with the packages setup and recovery.
//
// # Connections
//
// For a database with a slot, and with Kafka, both cases share the process's
// reader of the checkpoint topic. Short reads use an ordinary connection to
// Postgres, which package reuse keeps for a second. A read that waits for a
// lock may open another, to give way to a migration.
//
// Run holds three ordinary connections (reconcile's openPostgres): one for the
// catalog and the slot, one for the lock against other repairs, and one for the
// snapshot of the rows. The audit takes its lock on a further one. Each check
// of the slot against its checkpoint (Slot.Verify) may open a replication
// connection for a moment, to read the history of the timeline. Nothing is
// streamed. On Kafka, Run has a reader of the event topics, a producer if rows
// are missing, and a writer for its result, which fences no bridge.
//
// Restore makes two passes: recovery.Preview for its question, and then
// recovery.Run. Each holds an ordinary connection with the lock, one for the
// snapshot, and a replication connection. The preview only reads the timeline
// over that, and the second pass creates the new slot with it. Between the
// passes, package setup creates what is missing, as the administrator if there
// is one. On Kafka, each pass reads the event topics. The second also has a
// producer, and opens the checkpoint store, which fences earlier bridges.
package repair
