// Package table reads the rows of outbox tables as events. These are byte for byte the same as events decoded from the
// WAL, but have no WAL position. The package knows nothing about slots or Kafka.
//
// The traps for those who read tables:
//   - An ALTER TABLE that rewrites a table makes it look empty to an older snapshot. So each read begins with Lock.
//   - DDL waits for that lock, and all writers wait behind the DDL. So a long read needs a Snapshot, or GivingWay.
//   - A pg_snapshot does not list savepoints, so their rows would be missed. So choose candidates by xmin, not by what
//     a snapshot does not see: see newBound in internal/commands/recovery.
//   - An UPDATE or a rewrite of the table changes xmin, and after 2^32 transactions it repeats. So xmin alone does not
//     date a row: see Snapshot.Updates.
//   - A concurrent DELETE overwrites cmin, by which rows are sorted. So a second read must know rows by their place or
//     identity, not by their order.
//   - A sorted read writes the keys of all its rows to the server's disk. So read a table Unsorted or Ranked, note the
//     Places of the rows to publish, and read only these in order.
//   - Any role can write a row of 1 GB. So a large row is abridged, and its values must then be neither stored nor
//     compared: see Row.Abridged.
//   - A slot's exported snapshot may be ahead of pg_xact, and committed rows then look aborted. See
//     Snapshot.awaitCommits.
//   - On an idle server, WAL may end in a page header, an LSN that is never confirmed. So wait for the end of WAL with
//     replication.Reached. In tests, take the LSN after a commit of your own.
package table
