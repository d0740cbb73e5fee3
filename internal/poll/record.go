package poll

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"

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
