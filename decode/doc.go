// Package decode turns the bytes of Postgres' pgoutput plugin into outbox
// events. It is a set of pure functions of bytes: no I/O, no clock, no logger,
// no goroutine, and no allocation per row.
//
// Loop.Run in internal/wal/loop.go calls it for each message of a replication.Stream, and passes the events on to a sink.Sink.
//
// The formats are described in "Logical Replication Message Formats" in the
// Postgres manual (src/backend/replication/logical/proto.c), protocol version 1.
// Postgres sends only committed transactions, complete and one after another,
// so nothing has to be buffered here.
//
// Every read is bounds-checked. A message that violates the protocol is a
// *MalformedError; a row or message that violates the outbox contract is a
// *ContractError. Neither is ever skipped.
//
// Its traps:
//   - Any role can write a logical message of 1 GB. So a large message is never in memory as a whole: see Decoder.Abridge.
//   - After a rename, older rows have only the OID in common with their table; after DROP and CREATE, only the name. So both count: see
//     Decoder.source.
package decode
