// Package ignored remembers which events ignore.topics has left out, so that
// their rows are not deleted once their topic is wanted again.
//
// To every proof of delivery, an ignored event looks like a delivered one. So
// each entry of ignore.topics is stored as a rule before it takes effect:
//
//  1. A session calls Follow, and a command calls Note. Both store new rules.
//  2. When the configuration no longer has an entry, it "lifts" that rule. The
//     next session ends the rule, and records the transaction ID of that
//     moment.
//  3. Former finds the older rows that the rule matches, and prune keeps them.
//  4. A replay of those rows, or `walferry settle`, removes the rule.
//
// A rule has no beginning, because it also applies to the backlog. So it takes
// the place of each earlier rule for the rows that both match.
package ignored
