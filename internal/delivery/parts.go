package delivery

import (
	"encoding/json"
	"time"

	"github.com/walferry/walferry/internal/proof/table"
)

// The xmin of a row proves that the slot has sent it only if the row was inserted into the outbox table, and has kept that xmin. The catalog keeps
// no history that would tell. So the Streak stores what each part of a table looked like, and notes each difference when it first sees it.

// WhyAdded continues the name of a part that Streak.Look or Book.Added returns.
const WhyAdded = "may have rows that the slot did not send: it was attached as a partition, or rewritten as by SET LOGGED"

// storedParts is the stored form of Streak.parts.
type storedParts struct {
	Version  int             `json:"version"`
	SystemID string          `json:"system_id"`
	Parts    map[uint32]part `json:"parts"` // by OID
}

// part is an outbox table, or one of its partitions at any level.
type part struct {
	// File changes when a rewrite gives the rows new transaction IDs. It is the OID of the TOAST table, which VACUUM FULL, CLUSTER and TRUNCATE
	// keep, as they give no row a new ID. Without a TOAST table it is the relfilenode.
	File uint32 `json:"file,omitempty"`
	// Link is the xmin of its row in pg_inherits, if it is published only as a partition. It changes when the part is attached again.
	Link uint32 `json:"link,omitempty"`

	Added     change `json:"added,omitzero"`     // it may have got rows that the slot did not send
	Rewritten change `json:"rewritten,omitzero"` // its rows may have got new transaction IDs
	Updated   bool   `json:"updated,omitempty"`  // Postgres' statistics have counted an UPDATE, or cannot show that there was none
	// Counting is when these statistics were last reset, in microseconds since 1970. A crash resets them, and a promoted standby has its own.
	Counting int64 `json:"counting,omitempty"`
	// Excludable is above the IDs of the transactions during which the publication may have excluded the outbox table. See excluded.go.
	Excludable uint64 `json:"excludable,omitempty"`
}

// change says which rows of a part a change concerns.
type change struct {
	// By is a transaction that ended with the change, or after it. A command whose snapshot is past that one has seen the rows.
	By uint64 `json:"by"`
	// Until is above the transaction IDs of all these rows. It is forever while the walsender may ignore the part.
	Until uint64 `json:"until"`
}

// unchecked reports whether no command has looked at the rows of t since the change.
func (c change) unchecked(t *streamed) bool {
	return c.Until == forever || c.Until != 0 && c.By >= t.Checked
}

// hides reports whether a row may never have been streamed although t has its xmin.
func (p *part) hides(t *streamed, xid uint64) bool {
	added := p.Added.unchecked(t)
	if added && xid < p.Added.Until {
		return true
	}
	renumbered := p.Updated || p.Rewritten.unchecked(t) && xid < p.Rewritten.Until
	return renumbered && xid >= t.Checked && (added || t.XIDs.resumes()) // before the first break, there was no unsent row to renumber
}

// catalogRow is a part as the catalog shows it now.
type catalogRow struct {
	Table, Name       string // schema.table of the outbox table, and of the part
	Root, OID, Parent uint32 // Parent is 0 for the outbox table itself
	File, Link        uint32
	Linked, Altered   uint64 // the transactions that wrote its rows in pg_inherits and pg_class
	Native            bool   // it was created as a partition, and never detached
	Original          bool   // it is logged, and has the rows' first transaction IDs
	Moved             bool   // it has another file than the one that it was created with
	Listed            bool   // the publication names it, so Postgres refuses to make it unlogged
	Updated           bool
	Counting          int64
	Created           uint32   // the transaction that created it
	Rewriters         []uint32 // transactions that have changed a column or made a TOAST table, and so may have rewritten all rows
	Next              uint64   // the next transaction ID
	Version           int      // of the server
	Excludable        bool     // the publication can exclude it without a trace
}

// differences are the changes of a part that are not noted yet.
type differences struct {
	attached, rewritten uint64 // change.By, or 0
	recounted           bool   // the statistics may have lost an update
}

// compare returns how each part differs from what is known of it. Parents must precede their partitions.
func compare(known map[uint32]part, now []catalogRow) map[uint32]differences {
	all := map[uint32]differences{}
	for i := range now {
		v := &now[i]
		p, seen := known[v.OID]
		d := differences{attached: all[v.Parent].attached}
		if v.Link != 0 && v.Link != p.Link && !v.Native {
			d.attached = max(d.attached, v.Linked)
		}
		// VACUUM FULL hides a SET LOGGED in the transaction that has created the part. So Original suffices only if nothing is stored about the table.
		_, followed := known[v.Root]
		if seen && v.File != p.File || !seen && (!v.Original || followed && v.Moved) {
			d.rewritten = v.Altered
		}
		d.recounted = p.Counting != v.Counting
		if d != (differences{}) {
			all[v.OID] = d
		}
	}
	return all
}

// note returns p with its differences. The caller holds s.mu.
func (s *Streak) note(p part, v *catalogRow, d differences) part {
	p.Excludable = min(p.Excludable, v.Next) // the doubt about earlier rows outlasts the publication
	if v.Excludable && v.Parent == 0 {
		p.Excludable = forever
	}
	if d.rewritten != 0 {
		p.Rewritten = s.after(p.Rewritten, d.rewritten, v.Next)
		if !v.Listed || v.Parent != 0 { // the rewrite may have been SET LOGGED
			p.Added = s.after(p.Added, d.rewritten, v.Next)
		}
	}
	if d.recounted {
		until := v.Next
		if p.Counting == 0 { // the reset may be long ago
			until = min(until, s.aboveEnded(time.UnixMicro(v.Counting)))
		}
		p.Rewritten = change{By: max(p.Rewritten.By, until-1), Until: max(p.Rewritten.Until, until)}
	}
	if d.attached != 0 {
		p.Added = s.after(p.Added, d.attached, v.Next)
		// A walsender of Postgres 14 that has skipped a row of a table goes on skipping it when it becomes a partition (rel_sync_cache_relation_cb).
		if v.Version < 150000 && !v.Listed {
			p.Added.Until = forever
		}
	}
	return p
}

// after extends c by a change that a transaction has made. Its rows are older than next, and than all that the first snapshot after it does not see.
// The ID of the transaction itself is no limit: a savepoint has a higher one.
func (s *Streak) after(c change, by, next uint64) change {
	for _, e := range s.index {
		if xmin, xmax, ok := table.SnapshotLimits(e.Snapshot); ok && by < xmin && e.SystemID == s.SystemID && e.Timeline == s.Timeline {
			next = min(next, xmax)
		}
	}
	return change{By: max(c.By, by), Until: max(c.Until, next)}
}

// aboveEnded returns an ID above those of all transactions that had ended at a time, or forever if no checkpoint tells.
func (s *Streak) aboveEnded(at time.Time) uint64 {
	for _, e := range s.index {
		if _, xmax, ok := table.SnapshotLimits(e.Snapshot); ok && e.Time.After(at) && e.SystemID == s.SystemID && e.Timeline == s.Timeline {
			return xmax
		}
	}
	return forever
}

// loadParts returns the stored parts of a cluster. Without them, each part is judged by what the catalog still shows.
func loadParts(value []byte, systemID string) map[uint32]part {
	var stored storedParts
	if json.Unmarshal(value, &stored) != nil || stored.Version != version || stored.SystemID != systemID {
		return nil
	}
	return stored.Parts
}
