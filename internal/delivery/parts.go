package delivery

import "encoding/json"

// The xmin of a row proves that the slot has sent it only if the row was inserted into the outbox table, and has kept
// that xmin. The catalog keeps no history that would tell. So the Streak stores what each part of a table looked like,
// and notes each difference when it first sees it.

// WhyAdded continues the name of a part that Streak.Look or Evidence.Added returns.
const WhyAdded = "may have rows that the slot did not send: it was attached as a partition, or rewritten as by SET LOGGED"

// storedParts is the stored form of Streak.parts.
type storedParts struct {
	Version  int             `json:"version"`
	SystemID string          `json:"system_id"`
	Parts    map[uint32]part `json:"parts"` // by OID
}

// part is an outbox table, or one of its partitions at any level.
type part struct {
	// File changes when a rewrite gives the rows new transaction IDs. It is the OID of the TOAST table, which survives
	// VACUUM FULL, CLUSTER and TRUNCATE: these give no row a new ID. Without a TOAST table, File is the relfilenode.
	File uint32 `json:"file,omitempty"`
	// Link is the xmin of the part's row in pg_inherits, and so changes when the part is attached again. It is 0 if the
	// part is no partition, or is an outbox table that the publication names.
	Link uint32 `json:"link,omitempty"`

	// Added covers the rows that may have entered the part without passing the slot: by ATTACH PARTITION, or while the
	// part was unlogged.
	Added change `json:"added,omitzero"`
	// Rewritten covers the rows that may have got a new xmin: by a rewrite, or by an UPDATE that Postgres' statistics
	// have forgotten.
	Rewritten change `json:"rewritten,omitzero"`
	// Updated is true once the statistics have counted an UPDATE, or could not show that there was none. It stays true.
	Updated bool `json:"updated,omitempty"`
	// Counting is when the statistics were last reset, in microseconds since 1970. A crash resets them, and a promoted
	// standby has its own.
	Counting int64 `json:"counting,omitempty"`
	// Excludable is above the IDs of the transactions during which the publication may have excluded the outbox table.
	// It is forever while the publication can do so, and 0 if it never could. See excluded.go.
	Excludable uint64 `json:"excludable,omitempty"`
}

// change says which rows of a part are affected by an event such as an ATTACH or a rewrite. The zero change affects no
// row.
type change struct {
	// By is a transaction that ended with the change, or after it. A command whose snapshot has a higher xmin has seen
	// all affected rows. Once one has, noteAddedChecked may lower it.
	By uint64 `json:"by"`
	// Until is above the xmin of each affected row. It is forever while the walsender may skip the part, because new
	// rows are then affected too.
	Until uint64 `json:"until"`
}

// unchecked reports whether the change may affect rows of t that no command has looked at since.
func (c change) unchecked(t *tableStreak) bool {
	switch c.Until {
	case 0:
		return false
	case forever:
		return true
	}
	return c.By >= t.Checked
}

// mayBeUnsent reports whether the slot may never have sent a row of the part, although the ranges of t contain its
// xmin. Either the row was written where the slot did not see it, or it is an older unsent row with a new xmin.
func (p *part) mayBeUnsent(t *tableStreak, xid uint64) bool {
	if p.Added.unchecked(t) && xid < p.Added.Until {
		return true
	}
	rewritten := p.Rewritten.unchecked(t) && xid < p.Rewritten.Until
	renumbered := p.Updated || rewritten
	return renumbered && xid >= t.Checked && p.mayHaveOlderUnsent(t)
}

// mayHaveOlderUnsent reports whether the part may have an unsent row that a new xmin would move into a range of t. If
// the table was streamed from its first row on, updates and rewrites are harmless.
func (p *part) mayHaveOlderUnsent(t *tableStreak) bool {
	return p.Added.unchecked(t) || t.XIDs.beginsAfterGap()
}

// differences are the changes of a part that are not noted yet.
type differences struct {
	// attached is the transaction that has attached the part or one of its ancestors, or 0.
	attached uint64
	// rewritten is change.By of a possible rewrite, or 0.
	rewritten uint64
	// statsReset is true if the statistics were reset, and so may have forgotten an UPDATE.
	statsReset bool
}

// compareParts returns how each part differs from what is known of it. Parents must precede their partitions.
func compareParts(known map[uint32]part, now []catalogRow) map[uint32]differences {
	all := map[uint32]differences{}
	for i := range now {
		row := &now[i]
		p := known[row.OID]
		d := differences{attached: all[row.Parent].attached}
		if row.Link != 0 && row.Link != p.Link && !row.Native {
			d.attached = max(d.attached, row.Linked)
		}
		if mayBeRewritten(known, row) {
			d.rewritten = row.Altered
		}
		d.statsReset = p.Counting != row.Counting
		if d != (differences{}) {
			all[row.OID] = d
		}
	}
	return all
}

// mayBeRewritten reports whether a part may have been rewritten since it was last seen or, if it is new, at any time.
func mayBeRewritten(known map[uint32]part, row *catalogRow) bool {
	if p, seen := known[row.OID]; seen {
		return row.File != p.File
	}
	// VACUUM FULL hides a SET LOGGED in the transaction that has created the part. So a new partition of a known table
	// must also have its first file.
	_, tableIsKnown := known[row.Root]
	return !row.Original || (tableIsKnown && row.Moved)
}

// loadParts returns the stored parts of a cluster. Without them, each part is judged by what the catalog still shows.
func loadParts(value []byte, systemID string) map[uint32]part {
	var stored storedParts
	if json.Unmarshal(value, &stored) != nil || stored.Version != version || stored.SystemID != systemID {
		return nil
	}
	return stored.Parts
}

func (p part) mayBeSkipped() bool { return p.Added.Until == forever }
