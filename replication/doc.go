// Package replication talks to a Postgres walsender: it opens a logical
// replication slot, reads its stream, and confirms LSNs. It knows LSNs, slots
// and publications, and nothing of outboxes or Kafka.
//
// Loop.Run in internal/wal/loop.go joins this package with decode and sink: it receives each message of a Stream, decodes it, and
// has its event published.
//
// Inflight computes the LSN up to which all events are acknowledged, and no later one is ever
// confirmed. A bridge also waits until a checkpoint covers it: see checkpoints.confirmable in
// internal/wal. Feedback then sends that LSN. If the stream has failed, Postgres no
// longer reads it, so a session that ends may call Slot.Advance instead.
//
// The traps of connections:
//   - A pooler hands our settings and locks to the application. So nothing is set in a session before pg has ruled one out.
//   - A proxy may drop start-up parameters, such as row_security=off, and invent the process ID. So pg trusts neither.
//   - With several hosts in the DSN, or after a promotion, a new SQL connection may reach another server than the stream. See Server.Same.
//   - Any error on a connection drops its temporary slot. So send nothing that may fail on it: see SlotCreator.
//   - The text of an error of SQLSTATE class 22 quotes data, which must not reach the log. See Redact.
//
// The traps of reading:
//   - A fast reader makes Postgres send one packet for each message, at two to three times the CPU. So reads pause in a backlog: see docs/adr/0010.
//   - A full receive buffer of fixed size makes Linux drop the ACKs of our status updates. So it may grow while nobody reads: see fixReceiveBuffer.
//   - If pgconn read past the message that it asks for, the start of the stream would stay in its buffer. See frames.
//   - pgconn turns a canceled context into a deadline for reads and writes, which cuts off a status update. So use Stream.Interrupt, and no such
//     context. After Stream.Resume, check the context again: an interrupt between the two is lost.
//   - The slot's previous holder may move it until START_REPLICATION has succeeded. So Stream.start reads it again.
//   - Postgres sends a transaction whose COMMIT still waits for a synchronous standby. So call Commits.Await before its first event.
//   - Postgres 18 only warns when it skips a publication, although events are then missing. So that warning is an error.
//   - A clock read can cost more than decoding an event. So there is one for each read from the network: see Message.At.
//
// The traps of confirming:
//   - pgconn's write buffer belongs to the goroutine that reads. So Stream.send writes to the net.Conn.
//   - While Postgres shuts down, it answers each reply with another keepalive. So Feedback replies only if asked, and at most every 100 ms.
//   - If synchronous_standby_names is *, every COMMIT would wait for the broker. So an update without a flush position follows each confirmation.
//   - The confirmation itself would release the COMMITs that wait for a real standby. See Commits.
//   - Before version 16, Postgres is silent while it decodes a large transaction without events, and a new session would repeat that work. So ask
//     Slot.Busy before you take it for dead.
//   - After a pause of the process, reads bring stale data and writes succeed locally, while another instance may hold the slot. See Stream.lapsed.
//   - After one stalled partition, any number of acknowledged events would wait in Inflight. So it has a limit of its own. Transactions without
//     events take no room in it: Postgres 14 sends empty ones.
package replication
