package configchange

import (
	"fmt"
	"slices"
)

// compareDeleting finds a slot and a poller with progress.by: delete that share a table. The slot still sends the deleted rows, but cannot repair
// them. A bridge only warns, because releases have allowed such a pair. comparePolling refuses two pollers.
func compareDeleting(f File, d Deployment) (all Differences) {
	own, exists := d.own(f)
	for _, r := range d.Readers {
		isOtherPoller := r.Slot == "" && r.Names[0] != f.Name
		switch {
		case f.Polls && r.Slot != "":
			for _, table := range f.Deletes {
				if r.reads(table) {
					all = append(all, deletedUnderSlot(table, f.Name, r.Slot, !slices.Contains(own.Deletes, table)))
				}
			}
		case !f.Polls && isOtherPoller:
			for _, table := range r.Deletes {
				isNewSlot := !exists && !d.InStore
				isNewTable := own.Publication != "" && !own.reads(table)
				if f.Sources.Shared([]string{table}) != "" {
					all = append(all, deletedUnderSlot(table, r.Names[0], f.Slot, isNewSlot || isNewTable))
				}
			}
		}
	}
	return all
}

func deletedUnderSlot(table, poller, slot string, isNew bool) Difference {
	return Difference{
		Effect: NeedsStep, OfTables: true, Warns: true, StopsInit: isNew,
		Reason: fmt.Sprintf("with progress.by: delete, the poller %s does not keep the rows of table %s for slot %q: no repair could publish an event that the slot misses",
			poller, table, slot),
		Next: "give the poller another progress.by, and let `keep` delete the rows. To replace one reader by the other, see docs/guides/polling.md",
	}
}
