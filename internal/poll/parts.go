package poll

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/table"
)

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

// whyDoubted says why rows that the Place covers may not be delivered, or returns "".
func (r Rows) whyDoubted() string {
	t, p := r.table, r.place
	switch {
	case t.Progress.Marks() || r.moved():
	case p.triggerChanged(t.Parts):
		return "trigger " + stampTrigger + " of table " + t.SQLName() + " was disabled or created again: " +
			"rows that were inserted with an old transaction ID meanwhile are not published"
	case p.Parts == nil && p.Polled && p.bySnapshot() && t.Migrated:
		return "table " + t.SQLName() + " was rewritten or has an attached partition, and an earlier version of walferry may have passed over rows then"
	}
	return ""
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

// adopt prepares a new window for the parts that the table has now. It forgets partitions that were dropped. Done also counts for a new partition
// that has no older row, which saves the window from reading the whole table.
func (r *reader) adopt(ctx context.Context, c *cursor, now Parts) error {
	p := &c.place
	if p.triggerChanged(now) {
		return fmt.Errorf("%w: trigger %s of table %s was disabled or created again", ErrChanged, stampTrigger, c.SQLName())
	}
	rows, err := run(ctx, r.conn, "select coalesce("+partsSQL("array(select oid from pg_catalog.pg_class where oid = any("+p.Parts.array()+"))")+", '{}')")
	if err != nil {
		return err
	}
	existing, err := parseParts(rows[0][0])
	if err != nil {
		return err
	}
	parts, detached := p.Parts.within(existing), maps.Clone(p.Detached)
	maps.DeleteFunc(detached, func(oid uint32, _ string) bool { return !existing.has(oid) })
	for oid, trigger := range now {
		if parts.has(oid) {
			continue
		}
		switch older, err := r.hasOlderRows(ctx, c, oid); {
		case err != nil:
			return err
		case older:
			r.Log.Info().Str("table", c.Name()).Uint32("partition_oid", oid).Msg("a partition was attached with rows, which are published now")
		default:
			parts[oid] = trigger
		}
	}
	p.Parts, p.Detached, c.parts = parts, detached, now
	return nil
}

// hasOlderRows reports whether a partition may have rows that Done sees. The role has rights only on the table, so the query names the partition
// by its constraint. Reading that also waits until ATTACH PARTITION has told the other sessions.
func (r *reader) hasOlderRows(ctx context.Context, c *cursor, oid uint32) (bool, error) {
	rows, err := run(ctx, r.conn, reading+fmt.Sprintf("select pg_get_partition_constraintdef(%d)", oid))
	if err != nil {
		return false, err
	}
	rows, err = c.query(ctx, r.conn, "", fmt.Sprintf("select %d::oid <> all(%s) or exists (select from %s where %s and t.tableoid = %[1]d::oid and not %[5]s)",
		oid, table.Tree(fmt.Sprint(c.OID)), c.from(), cmp.Or(string(rows[0][0]), "true"), c.xid().unseen(c.place.Done)))
	return err == nil && isTrue(rows[0][0]), err
}
