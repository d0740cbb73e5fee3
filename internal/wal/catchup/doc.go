// Package catchup reads a backlog with Postgres' SQL decoding functions, which run the same pgoutput as a walsender without its system
// calls. It supplies the same messages in the same order, so the WAL loop treats them alike (docs/adr/0015-catch-up.md).
//
// A [Leg] cuts WAL into ranges. A scout, which is a temporary copy of the slot, skips ahead to find each boundary. A reader copies the scout
// at the start of a range, and decodes up to the next boundary. The slot's own walsender is not read meanwhile, but stays the lock between
// instances, and takes the confirmations. A leg that has supplied anything ends its session. [FreeWAL] precedes the next one.
//
// Traps:
//   - Each call reads again from restart_lsn. That moves only at a record of running transactions, every 15 s, and never past the start
//     of a transaction that is open there. The next walsender reads that tail again too, and slowly.
//   - In one call, restart_lsn moves to the first such record after confirmed_flush_lsn only. A second call to the same LSN finds the last.
//   - A call ends after the first record that ends at or after upto_lsn. If upto_lsn lies in a page header, that record starts after it,
//     and the next range would have it too. So boundaries are starts of pages.
//   - A confirmation moves confirmed_flush_lsn past what the walsender has decoded, but not restart_lsn: it frees no WAL.
//   - A walsender ignores restart points while an earlier one is unconfirmed. If it is read quickly, its socket's buffer grows and it runs
//     far ahead. So reading it beside a leg may free less WAL than the stream does.
//   - Postgres stores the whole result of a call before it sends the first row. One commit brings its whole transaction, decompressed.
//   - A copy is no failover slot, so it does not wait for synchronized_standby_slots.
//   - An extension that holds back walsenders does not hold back SQL functions. Most roles cannot see which libraries are preloaded.
//   - A backend that is blocked in a write obeys no statement_timeout. Only tcp_user_timeout ends it, which a Unix socket lacks.
//   - Before the minor versions of May 2025, pg_replication_slot_advance could let VACUUM remove catalog rows that the slot needs.
package catchup
