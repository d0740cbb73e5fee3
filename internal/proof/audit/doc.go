// Package audit checks the bridge's work against the outbox tables, by control totals. Read docs/adr/0017 and 0019 first.
//
// A source adds each acknowledged Row to the Totals of its table; with the WAL, a Stream does that. An Audit compares the totals with the tables,
// and keeps their corrections. judge.go says what a difference means, and state.go what follows for the rows of its period.
// search.go finds the unsent rows of a period for a repair.
//
// Its traps:
//   - Counting too much makes a period unknown, but counting too little is a false alarm. So rows are subtracted after they are deleted.
//   - The bridge counts while a table is read. So a period whose totals have changed meanwhile may show unsent rows, but is never corrected.
//   - A new type prints the same value differently, and may be changed back. So the Basis has the xmin of each column's catalog row.
//   - An UPDATE of the time moves a row to another period. So the time is no part of a row's hashes, and such differences cancel out.
//   - The WAL need not have an optional column that the table has. So only needed columns are hashed.
//
// Start with judge.go. Each source counts its rows in its totals.go, and package daemon schedules the audits
// in upkeep.go. test/audit tests them on real servers.
package audit
