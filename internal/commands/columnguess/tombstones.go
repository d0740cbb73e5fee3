package columnguess

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
)

// Tombstones says which rows become tombstones. The zero value stands for none.
type Tombstones struct {
	Payload string // the column in which they have NULL
	OnEmpty bool   // or no bytes
}

// TombstonesOf returns the rule of an outbox table. With Debezium's format it returns the zero value, because converters and envelopes decide.
func TombstonesOf(o *config.Outbox) Tombstones {
	if o.Tombstones == "never" || o.DebeziumOptions != nil {
		return Tombstones{}
	}
	return Tombstones{Payload: o.Columns[decode.RolePayload], OnEmpty: o.Tombstones == "on_empty"}
}

// TombstoneCondition returns an SQL condition for the rows that become tombstones, or "" if the table cannot have any.
func (t *Table) TombstoneCondition(rule Tombstones) string {
	c := t.Columns.Get(rule.Payload) // it has no name if it is generated
	payload := pg.QuoteIdentifier(rule.Payload)
	switch {
	case rule.Payload == "":
		return ""
	case rule.OnEmpty && isWord("text varchar bytea", c.Kind):
		return "coalesce(octet_length(" + payload + "), 0) = 0"
	case c.Nullable, c.Name == "":
		return payload + " is null"
	}
	return ""
}

// ReviewTombstones reports the tombstones among the rows that meet a condition, if there are any and they can be counted.
func (t *Table) ReviewTombstones(ctx context.Context, rule Tombstones, where string) finding.List {
	condition := t.TombstoneCondition(rule)
	if condition == "" {
		return nil
	}
	counts := t.Count(ctx, where, condition)
	if counts == nil {
		return nil
	}
	return t.DescribeTombstones(rule, counts[0])
}

// DescribeTombstones reports that n rows become tombstones, unless n is 0.
func (t *Table) DescribeTombstones(rule Tombstones, n int64) (found finding.List) {
	if n > 0 {
		found.Suspect("tombstones", fmt.Sprintf("column %q of %s has no payload in %s to be published", rule.Payload, t.Name, Rows(n)),
			"such rows become tombstones, which delete their key from a compacted topic", "if that is not intended, fill the column first")
	}
	return found
}
