package delivery

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/route"
)

// rowIndex has the rows that go to compacted topics. `walferry prune` keeps all rows of a key for as long as one of its events is not settled.
type rowIndex struct {
	*spill.Table
	index    []checkpoint.Entry
	byXID    bool              // the order of some rows is only that of their transaction IDs
	ownTimes bool              // see database.Settings.OwnTimes
	updated  map[string]string // by topic: why the order of its rows is not known
}

// ranked is a row with its place in the order of all rows.
type ranked struct {
	Sort      uint64 // decides which row of several a name stands for
	Rank, XID uint64
	Tombstone bool
	Rewritten bool // its rank among the rows with the same XID says nothing
}

// delivered returns the name of the newest delivered row of a key. The key itself names its newest row.
func delivered(key Digest) Digest { return digest(key[:]) }

// oldestOf returns the name of the first rewritten row of a key.
func oldestOf(key Digest) Digest { return digest(key[:], nil) }

// readRows fills v.rows.
func (v *LastValues) readRows(ctx context.Context) (err error) {
	o, book := v.DB, v.Book
	if book == nil {
		if book, err = Open(ctx, o, nil); err != nil {
			return err
		}
		defer book.Close()
	}
	v.rows = &rowIndex{Table: newTable[ranked](), ownTimes: o.OwnTimes(), updated: map[string]string{}}
	v.rows.index = slices.DeleteFunc(slices.Clone(book.streak.index), func(e checkpoint.Entry) bool {
		return e.SystemID != book.streak.SystemID || e.Timeline != book.streak.Timeline
	})
	snapshot, err := o.OpenTables(ctx)
	if err != nil {
		return err
	}
	defer snapshot.Close(ctx)
	queries, router, m, rank := book.Classify(o.Queries()), route.New(o.RouteConfig()), &route.Message{}, uint64(0)
	v.rows.byXID = slices.ContainsFunc(queries, func(q table.Query) bool { return snapshot.Order(q) == table.ByXID })
	updated, err := whyUpdated(ctx, snapshot, queries)
	if err != nil {
		return err
	}
	return snapshot.ReadAll(ctx, queries, func(row *table.Row, broken *table.RowError) error {
		rank++
		if broken != nil || book.ignoring.Row(row) {
			return nil
		}
		if compacted, err := v.message(ctx, router, m, &row.Event); !compacted {
			return err
		}
		v.rows.updated[m.Topic] = cmp.Or(v.rows.updated[m.Topic], updated[row.Table()])
		s, err := book.Row(row)
		if err != nil {
			return err
		}
		rewritten := snapshot.Order(queries[row.Event.Source]) != table.ByColumn && book.Rewritten(row)
		return v.rows.add(keyOf(m), v.names(m), s, ranked{^rank, rank, row.XID, m.Value == nil, rewritten})
	})
}

// whyUpdated explains, by schema.table, that the order of a table's rows is not known. An UPDATE makes a row look like the newest.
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
		if name := q.Table.Schema + "." + q.Table.Name; n > 0 {
			why[name] = "its topic is compacted, and rows of table " + name + " were updated, so the newest value of its key is not known. " +
				"Set outbox.order_column; or, if the updated rows are deleted: " + reset
		}
	}
	return why, nil
}

// message fills m if ev goes to a compacted topic. A row that is poison today may have been delivered, so it gets its plain key and id.
func (v *LastValues) message(ctx context.Context, router *route.Router, m *route.Message, ev *decode.Event) (compacted bool, _ error) {
	name, _ := router.Topic(ev)
	if name == "" {
		return false, nil
	}
	if t, err := v.topic(ctx, name); err != nil || !t.Compacted {
		return false, err
	}
	err := router.Fill(ctx, m, ev)
	if _, poison := errors.AsType[*route.PoisonError](err); poison {
		*m = route.Message{Topic: name, Value: ev.Payload, Headers: []route.Header{{Key: event.HeaderID, Value: ev.ID}}}
		m.Key, err = router.Key(ev)
	}
	return err == nil, err
}

func (x *rowIndex) add(key Digest, n names, s State, newest ranked) error {
	err := put(x.Table, n.Identity, &newest)
	if s == LeftOut { // most likely a polling relay has sent it
		s = Delivered
	}
	if s.Withheld() {
		return err
	}
	oldest := newest
	oldest.Sort = oldest.Rank
	err = cmp.Or(err, put(x.Table, key, &newest))
	if s != Waiting { // another tenant's pruned row may have had the id
		err = cmp.Or(err, put(x.Table, n.ID, &oldest))
	}
	if newest.Rewritten {
		err = cmp.Or(err, put(x.Table, oldestOf(key), &oldest))
	}
	if s == Delivered {
		err = cmp.Or(err, put(x.Table, delivered(key), &newest))
	}
	return err
}

// look adds to e what the rows say about a key.
func (x *rowIndex) look(key Digest, e *evidence) (err error) {
	find := func(names ...Digest) (row *ranked) {
		for i := 0; i < len(names) && row == nil && err == nil; i++ {
			row, err = first[ranked](x.Table, names[i])
		}
		return row
	}
	e.row, e.newest, e.delivered = find(e.own.Identity), find(key), find(delivered(key))
	if e.last != nil {
		e.lastRow = find(e.last.Names.Identity, e.last.Names.ID)
	}
	if e.row != nil && e.row.Rewritten && e.newest != nil && e.newest.Rewritten { // then no later row decides
		e.updated = e.updated || e.row.Rank != e.newest.Rank || e.compare(find(oldestOf(key))) != 0
	}
	return err
}
