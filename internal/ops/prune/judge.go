package prune

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// judge collects the facts about rows, and asks delivery.Decide.
type judge struct {
	*delivery.Book
	// held has the hashed keys of rows that are not settled. It is nil unless a topic is compacted. Once a tombstone is gone, only the other rows of
	// such a key show that its event is superseded.
	held *spill.Table
}

// row is what prune reads of a row.
type row struct {
	delivery.RowHeader
	ctid   string
	key    []byte
	period audit.PeriodState

	wasIgnored bool
	topic      string // only if wasIgnored
}

// maxPayload is the size up to which a payload is read to find out whether its row is left out.
const maxPayload = 8 << 20

// eachRow visits the rows of a FROM clause.
func (t *pruned) eachRow(ctx context.Context, from string, visit func(*row) error) error {
	text := func(role int, needed bool) string {
		if !needed || t.outbox.Columns[role] == "" {
			return "null::text"
		}
		return table.TextSQL(replication.QuoteIdentifier(t.outbox.Columns[role]))
	}
	payload := text(decode.RolePayload, t.judge.NeedsPayload())
	columns := []string{
		"ctid::text",
		"tableoid",
		table.FullXID("xmin", next),
		text(decode.RoleID, t.judge.Open > 0 || t.judge.NeedsPayload()),
		text(decode.RoleAggregateID, t.judge.held != nil),
		cmp.Or(t.judge.Class(t.outbox.Table), "null::text"),
		t.audit.StateSQL(),
		fmt.Sprintf("left(%s, %d)", payload, maxPayload),
	}
	var (
		r      = row{RowHeader: delivery.RowHeader{Table: t.outbox.Table}}
		class  []byte
		values [][]byte
		older  []bool
	)
	into := []any{&r.ctid, &r.Relation, &r.XID, &r.ID, &r.key, &class, &r.period, &r.Payload}
	former := t.judge.Former.Table(t.outbox.Table)
	if former != nil {
		columns = append(columns, former.SQL())
		into = append(into, &values, &older)
	}
	rows, _ := t.conn.Query(ctx, "/* walferry:rows */ select "+strings.Join(columns, ", ")+" "+from) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, into, func() error {
		r.Class = 0
		if len(class) > 0 {
			r.Class = class[0]
		}
		r.TooLarge = len(r.Payload) >= maxPayload
		r.topic, r.wasIgnored = former.Has(values, older)
		return visit(&r)
	})
	return err
}

// decide returns the fate of a row that the bridge has passed.
func (t *pruned) decide(r *row) (delivery.Fate, error) {
	facts, err := t.judge.FactsOfHeader(r.RowHeader, r.period)
	if err != nil {
		return delivery.IsUnproven, err
	}
	if facts.Evidence, err = t.judge.isEvidence(r.key); err != nil {
		return delivery.IsUnproven, err
	}
	facts.WasIgnored = r.wasIgnored
	if r.wasIgnored {
		t.judge.Former.Add(&t.wasIgnored, r.topic, 1)
	}
	blocks := func(e readers.Entry) bool { return !e.Releases(r.Relation, r.XID) }
	facts.OtherReader = slices.ContainsFunc(t.others.entries, blocks)
	fate := delivery.Decide(facts)
	if fate == delivery.IsUnreleased {
		for _, e := range t.others.entries {
			isNamed := slices.ContainsFunc(t.blockers, func(named readers.Entry) bool { return named.Reader == e.Reader })
			if blocks(e) && !isNamed {
				t.blockers = append(t.blockers, e)
			}
		}
	}
	return fate, nil
}

// isEvidence reports whether a compacted topic needs the rows of a key.
func (j *judge) isEvidence(key []byte) (bool, error) {
	if j.held == nil {
		return false, nil
	}
	if open, err := j.HasOpen(key); open || err != nil {
		return open, err
	}
	held, err := j.held.First(hashOf(key))
	return held != nil, err
}

const hashBytes = 16

func hashOf(key []byte) []byte {
	sum := sha256.Sum256(key)
	return sum[:hashBytes]
}

// holdKeys fills j.held, if that is needed.
func (j *judge) holdKeys(ctx context.Context, db database.DB, tables []*pruned) error {
	allSettled := func(t *pruned) bool {
		return j.Whole(t.outbox.Table) && !t.audit.Holds() && !j.LeftOutRows.Holds() && j.Former == nil
	}
	tables = slices.DeleteFunc(slices.Clone(tables), allSettled)
	if j.Open == 0 && len(tables) == 0 {
		return nil
	}
	if compacted, err := anyCompacted(ctx, db); !compacted {
		return err
	}
	j.held = spill.NewTable(hashBytes, hashBytes)
	for _, t := range tables {
		err := t.transact(ctx, func(tx pgx.Tx) error {
			schema, name, _ := strings.Cut(t.outbox.Table, ".")
			if _, err := tx.Exec(ctx, table.Lock(replication.Table{Schema: schema, Name: name})); err != nil {
				return err
			}
			return t.eachRow(ctx, "from "+t.name+" as t", func(r *row) error {
				facts, err := j.FactsOfHeader(r.RowHeader, r.period)
				fate := delivery.Decide(facts)
				mayBePublished := r.wasIgnored || fate == delivery.IsUnproven || fate == delivery.IsLeftOut || facts.Period.Holds()
				if err != nil || !mayBePublished {
					return err
				}
				return j.held.Add(hashOf(r.key))
			})
		})
		if err != nil {
			return t.explain(ctx, err)
		}
	}
	return nil
}

// anyCompacted reports whether a topic that events may go to is compacted, or may be.
func anyCompacted(ctx context.Context, db database.DB) (bool, error) {
	reader, err := db.NewReader(ctx, broker.Patience{Timeout: time.Minute})
	if reader == nil {
		return false, err
	}
	defer reader.Close()
	partitions, err := reader.Ends(ctx, db.TopicPatterns())
	own := db.RouteConfig().Reserved
	for p := range partitions {
		if p.Number != 0 || slices.Contains(own, p.Topic) {
			continue
		}
		if t, err := reader.Describe(ctx, p.Topic); err != nil || t.Compacted {
			return err == nil, err
		}
	}
	return false, err
}

func (j *judge) close() {
	j.Close()
	if j.held != nil {
		j.held.Close()
	}
}
