package poll

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/hint"
)

// Record is what a database stores about its polling: a row of walferry_poll.pollers.
type Record struct {
	Version  int    `json:"version"`
	ID       string `json:"id"`     // random; a record that is created again has another
	Holder   string `json:"holder"` // the last holder of the lease
	Epoch    int64  `json:"epoch"`  // grows each time that the lease is taken
	Held     bool   `json:"held"`   // its lease has not expired
	Writes   int64  `json:"writes"` // grows with each write that covers events
	Places   Places `json:"progress"`
	Switched string `json:"switched"` // the note of Lease.Fence; "" unless polling has ended permanently

	Letters   string `json:"letters"`   // Database.Letters of the last configuration
	Witnessed bool   `json:"witnessed"` // that had a Store, which has got a progress copy
	// Doubt gets a new value when rows that count as delivered may not be. Then only a later command's settlement proves a delivery.
	Doubt string `json:"doubt"`
}

// Places has the Place of each table that was ever polled, by schema.table.
type Places map[string]Place

// Place says how far polling has come in a table. With the zero Place, no row is delivered.
type Place struct {
	Polled bool `json:"polled,omitempty"` // the last configuration has the table
	Marked bool `json:"marked,omitempty"` // the rows hold the progress; Done to Skipped are for progress by snapshot
	Way    *Way `json:"way,omitempty"`

	// SystemID and OID identify the table. The snapshots are about its transaction IDs.
	SystemID string `json:"system_id,omitempty"`
	OID      uint32 `json:"oid,omitempty"`
	// Done is a pg_snapshot. The rows of all transactions that it sees are delivered.
	Done string `json:"done,omitempty"`
	// Next, if not empty, is a later snapshot. Of the rows that it sees, those are delivered whose order column is at most After.
	Next  string `json:"next,omitempty"`
	After int64  `json:"after,omitempty"`
	// Parts has the partitions that Done counts for, and NextParts those of Next. If it is nil, that is all of them.
	Parts     Parts `json:"parts,omitempty"`
	NextParts Parts `json:"next_parts,omitempty"`
	// Detached has the snapshot that takes the place of Done for each of Parts that the last window has not read.
	Detached map[uint32]string `json:"detached,omitempty"`
	// High is the highest value of the order column in a delivered row.
	High int64 `json:"high,omitempty"`
	// Skipped is the highest value of the order column in a row that Lease.SkipOlder has passed.
	Skipped int64 `json:"skipped,omitempty"`

	FirstMark FirstMark `json:"first_mark,omitzero"` // only if the rows hold the progress

	Ignored Notice `json:"ignored,omitzero"` // new rows that were neither pending nor marked by the poller
	Changed Notice `json:"changed,omitzero"` // rows that another writer has changed between their read and their mark
	Vanished
	Counted
}

var snapshotForm = regexp.MustCompile(`^([1-9]\d*:[1-9]\d*:(\d+(,\d+)*)?)?$`)

func parseRecord(text []byte) (r Record, err error) {
	err = json.Unmarshal(text, &r)
	if r.Version > version {
		return r, hint.Errorf("use the version of walferry that has written it", "the progress in walferry_poll.pollers has version %d, and this walferry knows %d", r.Version, version)
	}
	for name, p := range r.Places {
		for _, snapshot := range slices.AppendSeq([]string{p.Done, p.Next}, maps.Values(p.Detached)) {
			if !snapshotForm.MatchString(snapshot) { // it becomes SQL
				err = fmt.Errorf("table %s has no valid snapshot", name)
			}
		}
	}
	if err != nil {
		return r, hint.Errorf("find out who wrote it. `walferry drop` and `walferry init` start again, and publish all rows that are not marked",
			"the progress in walferry_poll.pollers cannot be read: %v", err)
	}
	if r.Places == nil {
		r.Places = Places{}
	}
	return r, nil
}

// Ended returns an error if polling has ended permanently.
func (r *Record) Ended() error {
	if r.Switched == "" {
		return nil
	}
	return &hint.Error{
		Err: ErrSwitched, Reason: ErrSwitched.Error(),
		Hint: "use the configuration with slot and publication. If `walferry switch-to-wal` has not finished, run it again",
	}
}

// Progress by snapshot assumes that a row enters the table in the transaction that its xid names. That is not so in two cases, and Place.Parts
// records what is needed to notice them:
//   - ATTACH PARTITION brings rows with old IDs. A snapshot therefore counts only for the partitions that were read with it.
//   - While the trigger of StampSQL is off, an INSERT can give any ID. It is not known which rows those are, so the Record gets a Doubt.

// Parts has the OIDs of a table and of its partitions. The value is the xmin of the part's trigger in pg_trigger, which changes whenever that is
// disabled, enabled or created again. It is 0 if the trigger is missing or disabled. Places share a Parts, so it must not be changed.
type Parts map[uint32]uint32

// partsSQL returns an SQL expression for the Parts of the relations in an array, as JSON.
func partsSQL(oids string) string {
	return `(select pg_catalog.json_object_agg(part.oid, coalesce((select g.xmin::text::bigint from pg_catalog.pg_trigger g
		where tgrelid = part.oid and tgname = '` + stampTrigger + `' and tgenabled in ('O', 'A')), 0)) from pg_catalog.unnest(` + oids + `) part(oid))`
}

func parseParts(text []byte) (p Parts, err error) {
	err = json.Unmarshal(text, &p)
	return p, err
}

func (p Parts) has(oid uint32) bool {
	_, ok := p[oid]
	return ok
}

// stamped reports whether each part has an enabled trigger.
func (p Parts) stamped() bool { return !slices.Contains(slices.Collect(maps.Values(p)), 0) }

// array returns the OIDs as an SQL literal.
func (p Parts) array() string {
	oids := strings.Trim(fmt.Sprint(slices.Sorted(maps.Keys(p))), "[]")
	return "'{" + strings.ReplaceAll(oids, " ", ",") + "}'::oid[]"
}

// within returns those parts of p that other has too.
func (p Parts) within(other Parts) Parts {
	both := maps.Clone(p)
	maps.DeleteFunc(both, func(oid, _ uint32) bool { return !other.has(oid) })
	return both
}

// covers reports whether Done and Next count for all these parts, so that a query need not tell them apart.
func (p *Place) covers(parts Parts) bool {
	for oid := range parts {
		_, detached := p.Detached[oid]
		if detached || p.Parts != nil && !p.Parts.has(oid) || p.NextParts != nil && !p.NextParts.has(oid) {
			return false
		}
	}
	return true
}

// simplified returns a Place whose conditions can use an index. It is the same as p for these parts.
func (p *Place) simplified(parts Parts) Place {
	simple := *p
	if p.covers(parts) {
		simple.Parts, simple.NextParts, simple.Detached = nil, nil, nil
	}
	return simple
}

// closeWindow notes that all rows of the open window are delivered.
func (p *Place) closeWindow() {
	parts, detached := maps.Clone(p.NextParts), map[uint32]string{}
	for oid, trigger := range p.Parts {
		if !p.NextParts.has(oid) {
			detached[oid] = p.Done
			if earlier, ok := p.Detached[oid]; ok {
				detached[oid] = earlier
			}
		}
		parts[oid] = trigger
	}
	p.Done, p.Parts, p.Detached = p.Next, parts, detached
	p.Next, p.NextParts, p.After = "", nil, 0
}

// triggerChanged reports whether the trigger of a known part was off since p has noted it. Detaching a partition drops its trigger.
func (p *Place) triggerChanged(now Parts) bool {
	for oid, trigger := range now {
		if known, ok := p.Parts[oid]; ok && known != trigger {
			return true
		}
	}
	return false
}

// claimParts notes the present triggers. Progress without Parts counts for the partitions that the table has now.
func (p *Place) claimParts(now Parts) {
	if p.Parts == nil {
		p.Parts = now
	}
	if p.Next != "" && p.NextParts == nil {
		p.NextParts = now
	}
	p.Parts = maps.Clone(p.Parts)
	maps.Copy(p.Parts, now.within(p.Parts))
}

// bySnapshot reports whether the table was last polled with progress by snapshot.
func (p *Place) bySnapshot() bool {
	return p.SystemID != "" && (p.Way == nil || p.Way.By == config.BySnapshot)
}

// usedLetters returns the place of the dead letters, or "" if there can be
// none.
func (r *Record) usedLetters() string {
	if r.Writes == 0 {
		return ""
	}
	return r.Letters
}

// forgetTotals removes the totals of all tables.
func (places Places) forgetTotals() {
	for name, p := range places {
		p.Counted = Counted{}
		places[name] = p
	}
}
