package decode

import (
	"fmt"
	"slices"

	"github.com/walferry/walferry/internal/event"
)

// formerPayload is a column that an earlier configuration published as the payload, and that the table still has beside the present one.
// A waiting row with a value only in that column would look like a tombstone.
type formerPayload struct {
	column int       // its index in the tuple
	until  event.LSN // rows that commit before it were written for that configuration
}

// watchFormerPayload sets rel.former, if there is such a column.
func (d *Decoder) watchFormerPayload(rel *relation, t Table, described Relation) {
	history, ok := d.cfg.History.(payloadHistory)
	if !ok {
		return
	}
	name, until := history.FormerPayload(t, described)
	column := slices.Index(rel.names, name)
	if column < 0 {
		return
	}
	if rel.columns[column] < 0 {
		rel.values[column] = new([]byte) // the other columns without a role share one value
	}
	rel.former = &formerPayload{column, until}
}

// checkFormerPayload fails if the row that was just decoded has its payload only in the former column.
func (d *Decoder) checkFormerPayload(rel *relation) error {
	if rel.former == nil || d.change.Event.Payload != nil {
		return nil
	}
	isBacklog := d.txn.Next.CommitLSN < rel.former.until
	if !isBacklog || *rel.values[rel.former.column] == nil {
		return nil
	}
	former := rel.names[rel.former.column]
	err := d.contract(rel.layout.Columns[RolePayload].Name, fmt.Sprintf(
		"is NULL, and the payload is in the former column %q: put the former outbox.columns.payload back to publish it", former))
	err.ID = string(d.change.Event.ID)
	err.InFormerColumn = true
	return err
}
