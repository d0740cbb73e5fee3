package configchange

import (
	"fmt"
	"strings"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/replication"
)

// compareService refuses a file that has none of the sources of the last configuration, while those still exist. Two such files on one
// position would stop each other.
func compareService(f File, d Deployment) Differences {
	if len(d.Tables.Others) == 0 || f.AdoptSlot {
		return nil
	}
	next := "for another service, give this entry a name, a slot and a publication of its own. " +
		"To replace a table, list both in outbox until the backlog is published (docs/guides/migrations.md)"
	if f.Polls {
		next = "for another service, give this entry a name of its own. To replace a table, list both in outbox until no row waits in the old one"
	}
	return Differences{{
		Effect: Refused, OfTables: true, Foreign: true, Gap: f.Polls,
		Reason: fmt.Sprintf("%s publishes %s, and this file has nothing in common with that", f.position(), finding.Some(d.Tables.Others)),
		Next:   next,
	}}
}

// compareTables finds the tables that have another name now, or have left the file.
func compareTables(f File, tables history.Tables) (all Differences) {
	for _, t := range tables.Renamed {
		schema, name, _ := strings.Cut(t.Was, ".")
		otherwise := "If it is no outbox any more, add it to ignore.tables"
		if f.Polls {
			otherwise = "To poll both tables, add the new name to outbox"
		}
		all = append(all, Difference{
			Effect: Refused, OfTables: true,
			Reason: fmt.Sprintf("table %s does not exist: it is now called %s", replication.Table{Schema: schema, Name: name}, t.Name),
			Next:   fmt.Sprintf("in outbox.table, replace %s by %s: its backlog is then published in order. %s", t.Was, t.Name, otherwise),
		})
	}
	for _, t := range tables.Former {
		all = append(all, Difference{
			Effect: NeedsStep, OfTables: true, Warns: true, Reason: t.String(),
			Next: "the bridge stops at its next row. Add it to outbox; or, if its rows are no events, to ignore.tables (docs/guides/migrations.md)",
		})
	}
	if len(tables.Undrained) > 0 {
		all = append(all, Difference{
			Effect: NeedsStep, OfTables: true,
			Reason: "unknown whether the slot still has rows of " + finding.Some(tables.Undrained) + ", which outbox does not have any more",
			Next:   "the bridge stops at such a row, unless its table is in outbox under another name",
		})
	}
	return all
}

// comparePayloads finds rows that would be published without their payloads. For a slot it only warns: the table cannot show whether a recent
// row still waits, and the decoder stops at one that does. Nothing stops at a row that polling or a repair reads from the table.
func comparePayloads(f File, d Deployment) (all Differences) {
	const goBack = "put the former outbox.columns.payload back only if the services fill that column in every row, because a row without it becomes a tombstone"
	for _, c := range d.EmptyPayloads {
		rows := fmt.Sprintf("rows of table %s that may still wait have a payload in column %q, and NULL in column %q", c.Table, c.Was, c.Column)
		if d.DecodesBacklog {
			all = append(all, Difference{
				Effect: NeedsStep, OfTables: true, Warns: true,
				Reason: rows + ": each one that waits is poison and halts the bridge, and later ones would become tombstones",
				Next:   "if they are published, and the services fill the new column, nothing is wrong. Otherwise " + goBack,
			})
			continue
		}
		all = append(all, Difference{
			Effect: Refused, OfTables: true,
			Foreign: !f.Polls, // also stops the commands that restore a slot
			Reason:  rows + ": they would be published without it",
			Next:    "copy their payloads to the new column, or " + goBack,
		})
	}
	return all
}
