// Package audit checks the bridge's work against the outbox tables, by control totals. Read docs/adr/0019
// first.
//
// A source adds each acknowledged Row to the Totals of its table; with the WAL, a Stream does that. An Audit computes
// the same sums from the table. For each period of row age, it expects:
//
//	found in the table = counted by the bridge + correction
//
// Only the source writes the totals, and only an Audit writes the corrections. A correction stands for the rows that
// were deleted, repaired or settled, and for each difference that an earlier audit has accepted.
//
// Its words:
//   - The difference of a period is what was found, minus what was expected.
//   - A surplus is a difference that needs rows which were not counted: there are more rows, or other ids.
//   - To judge a difference is to accept it into the correction, to raise an alarm, or to wait for a later audit.
//   - An alarm is the stored number of unsent rows of a period. A repair or `walferry settle` ends it.
//   - A period holds its rows if none of them may be deleted.
//
// Its traps:
//   - Counting too much makes a period unknown, but counting too little is a false alarm. So rows are subtracted after
//     they are deleted.
//   - The bridge counts while a table is read. So a period whose totals have changed meanwhile may show unsent rows,
//     but is never corrected.
//   - A new type prints the same value differently, and may be changed back. So the Basis has the xmin of each column's
//     catalog row.
//   - An UPDATE of the time moves a row to another period. So the time is no part of a row's hashes, and such
//     differences cancel out.
//   - The WAL need not have an optional column that the table has. So only needed columns are hashed.
//
// Start with check.go, which has the numbers of one period. audit.go reads them, judge.go says what a difference
// means, and state.go what follows for the rows. For a repair, search.go finds the unsent rows, and findings.go ends
// the alarm. move.go compares a new server with the totals of the former one.
// Each source counts its rows in its totals.go, and package daemon schedules the audits in audits.go.
// Audit chooses what each of them compares, and pass.go remembers how far they have come. test/integration/resend/audit and
// test/integration/scale/volume test them on real servers.
package audit
