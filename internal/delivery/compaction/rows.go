package compaction

import (
	"cmp"
	"context"
	"slices"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/table"
)

// rowIndex has the rows that go to compacted topics. `walferry prune` keeps all
// rows of a key for as long as one of its events is not resolved.
type rowIndex struct {
	*spill.Table
	// index has the earlier checkpoints of the streak's cluster and timeline.
	index []checkpoint.Entry
	// byXID is true if some table can be sorted only by transaction ID, which
	// may differ from the order of commits.
	byXID bool
	// ownTimes is the result of database.Settings.OwnTimes.
	ownTimes bool
	// updated says, by topic, why the order of the rows is not known. It is ""
	// if no table of the topic is in doubt.
	updated map[string]string
}

// rankedRow is a row with its place in the order of all rows.
type rankedRow struct {
	// Sort decides which of the rows under one digest is found, namely that
	// with the lowest Sort. It is Rank where the oldest row is wanted, and the
	// complement of Rank for the newest.
	Sort uint64
	// Rank is the row's place in the order of all rows, from 1 on.
	Rank uint64
	// XID is the row's xmin.
	XID uint64
	// Tombstone is true if the row's record has no value, and so deletes its
	// key.
	Tombstone bool
	// Rewritten is true if a rewrite may have set XID. Rank then says nothing
	// among the rows with that XID.
	Rewritten bool
}

// newestDeliveredOf returns the digest under which a rowIndex has the newest
// delivered row of a key. The newest row that is not withheld is under the key
// itself.
func newestDeliveredOf(key delivery.Digest) delivery.Digest { return delivery.DigestOf(key[:]) }

// oldestRewrittenOf returns the digest under which a rowIndex has the oldest
// rewritten row of a key.
func oldestRewrittenOf(key delivery.Digest) delivery.Digest { return delivery.DigestOf(key[:], nil) }

// withProvenOrder returns the queries without their inferred sequences, which do
// not prove that a value is the newest: ALTER TABLE numbers the rows of a new
// serial column by their places.
func withProvenOrder(db database.DB, queries []table.Query) []table.Query {
	queries = slices.Clone(queries)
	for i, q := range queries {
		if db.OrderOf(db.Database.Outbox[q.Source]).Inferred && q.OrderColumn != config.OwnOrder {
			queries[i].OrderColumn = ""
		}
	}
	return queries
}

// whyUpdated explains, by schema.table, that the order of a table's rows is not
// known. An UPDATE makes a row look like the newest.
func whyUpdated(ctx context.Context, snapshot *table.Snapshot, queries []table.Query) (map[string]string, error) {
	why := map[string]string{}
	for _, q := range queries {
		if snapshot.Order(q) == table.ByColumn {
			continue
		}
		n, reset, err := snapshot.Updates(ctx, q)
		if err != nil {
			return nil, err
		}
		if n > 0 {
			name := q.Table.Schema + "." + q.Table.Name
			why[name] = "its topic is compacted, and rows of table " + name + " were updated, so the newest value of its key is not known. " +
				"Set outbox.order_column; or, if the updated rows are deleted: " + reset
		}
	}
	return why, nil
}

// addOtherStatus stores a row whose status is neither pending nor sent. It supersedes no event. But
// it may have got that status after it was sent, so a record must still find it.
func (x *rowIndex) addOtherStatus(n eventDigests, newest rankedRow) error {
	oldest := newest
	oldest.Sort = oldest.Rank
	return cmp.Or(put(x.Table, n.Identity, &newest), put(x.Table, n.ID, &oldest))
}

// add stores a row with the state s under each digest by which look may ask for
// it. newest.Sort must be the complement of its rank.
func (x *rowIndex) add(key delivery.Digest, n eventDigests, s delivery.State, newest rankedRow) error {
	err := put(x.Table, n.Identity, &newest)
	if s == delivery.LeftOut { // most likely a polling relay has sent it
		s = delivery.Delivered
	}
	if s.Withheld() {
		return err
	}
	oldest := newest
	oldest.Sort = oldest.Rank
	err = cmp.Or(err, put(x.Table, key, &newest))
	if s != delivery.Waiting { // another tenant's pruned row may have had the id
		err = cmp.Or(err, put(x.Table, n.ID, &oldest))
	}
	if newest.Rewritten {
		err = cmp.Or(err, put(x.Table, oldestRewrittenOf(key), &oldest))
	}
	if s == delivery.Delivered {
		err = cmp.Or(err, put(x.Table, newestDeliveredOf(key), &newest))
	}
	return err
}

// look adds to h what the rows say about a key.
func (x *rowIndex) look(key delivery.Digest, h *keyHistory) (err error) {
	find := func(names ...delivery.Digest) (row *rankedRow) {
		for i := 0; i < len(names) && row == nil && err == nil; i++ {
			row, err = first[rankedRow](x.Table, names[i])
		}
		return row
	}
	h.row = find(h.digests.Identity)
	h.newestRow = find(key)
	h.newestDeliveredRow = find(newestDeliveredOf(key))
	if h.lastRecord != nil {
		h.rowOfLastRecord = find(h.lastRecord.Digests.Identity, h.lastRecord.Digests.ID)
	}
	// A rewrite loses the order of a key's rows. That matters if the key has
	// several rewritten rows, and no later row.
	rowRewritten := h.row != nil && h.row.Rewritten
	newestRewritten := h.newestRow != nil && h.newestRow.Rewritten
	if rowRewritten && newestRewritten {
		h.orderIsUnknown = h.orderIsUnknown || h.row.Rank != h.newestRow.Rank || h.compareWith(find(oldestRewrittenOf(key))) != 0
	}
	return err
}
