// Package wal gets events from a replication slot. The bridge,
// `walferry replay` and `walferry shadow` all read with its Loop. A Runner is
// the slot as the bridge runs it: start with session.go.
//
// The traps of a session:
//   - pgconn's handshake has no time limit. So all steps up to the open stream
//     share downstream.OpenTimeout. With the store and the sink, they share
//     downstream.OpeningLimit.
//   - An instance that was paused would report its successor's progress as a
//     gap. So call session.checkNotStale first. If the stream has ended,
//     Stream.TerminalError says why.
//   - kgo's linger applies to the whole client, so every single event would
//     wait for it. So a session flushes when it has caught up: see flush.go.
//   - If brokers reject a batch, the error names its first record, even if a
//     later one caused it. So an event is blamed only after it was sent alone.
//     It needs a chunk of its own too, or its neighbors would be sent again
//     forever: see downstream.Session.Send.
//   - If Kafka does not answer a checkpoint, a new session would cause
//     duplicates. So with at-least-once, only the store is opened again: see
//     checkpoints.reopenStore.
//   - After a failure, Postgres may be waiting to shut down. So the last
//     checkpoint gets little time: see LastWriteTimeout.
//   - Postgres translates the texts of its errors. So internal/bridge/errors.go knows
//     them by SQLSTATE, source file or function.
//   - If a connection breaks in the middle of an answer, pgx may return only
//     pgconn.ErrConnClosed. So that is a network error.
//
// The traps of exactly-once, beside those of sink/kafka and
// sink/kafka/checkpointtopic:
//   - Inflight.Submitted has no lock of its own, so a checkpoint could cover
//     too much. So the session holds exactlyOnce.lock from the end of one
//     Receive to the start of the next, and not for each event.
//   - That lock is a channel, like any that is held during a wait. Fake time
//     stands still while a goroutine waits for a mutex, so simulations would
//     hang.
//   - After an aborted transaction, the client's next write may get
//     PRODUCER_FENCED. So only a new session writes again: see
//     session.txnFailed.
package wal
