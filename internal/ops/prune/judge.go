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
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// judge decides which old rows must stay.
type judge struct {
	*delivery.Book
	// held has the hashed keys of rows that are not settled. It is nil unless a topic is compacted. Once a tombstone is gone, only the other rows of
	// such a key show that its event is superseded.
	held *spill.Table
}

// row is what prune reads of a row.
type row struct {
	ctid    string
	key     []byte
	state   delivery.State
	class   []byte // see table.Row.Class; empty unless the table is polled
	suspect bool   // its period may have unsent rows
}

// kept counts the old rows that stay, by the reason.
type kept struct{ letters, unknown, evidence, unsent, suspect int64 }

// eachRow visits the rows of a FROM clause.
func (t *pruned) eachRow(ctx context.Context, from string, visit func(*row) error) error {
	text := func(role int, needed bool) string {
		if !needed || t.outbox.Columns[role] == "" {
			return "null"
		}
		return "format('%s', " + replication.QuoteIdentifier(t.outbox.Columns[role]) + ")"
	}
	var (
		r        row
		relation uint32
		xid      int64
		id       []byte
	)
	rows, _ := t.conn.Query(ctx, fmt.Sprintf(`/* walferry:rows */ select ctid::text, tableoid, %s, %s, %s, %s, %s is true %s`, // ForEachRow returns the error
		table.FullXID("xmin", next), text(decode.RoleID, t.judge.Open > 0), text(decode.RoleAggregateID, t.judge.held != nil),
		cmp.Or(t.judge.Class(t.outbox.Table), "null::text"), cmp.Or(t.audit.Held(), "false"), from))
	_, err := pgx.ForEachRow(rows, []any{&r.ctid, &relation, &xid, &id, &r.key, &r.class, &r.suspect}, func() (err error) {
		if r.state, err = t.judge.Glance(t.outbox.Table, relation, uint64(xid), id); err != nil {
			return err
		}
		if len(r.class) > 0 && !r.state.Open() {
			r.state = t.judge.polledState(t.outbox.Table, r.class[0], uint64(xid))
		}
		return visit(&r)
	})
	return err
}

// keeps reports whether a row must stay, and counts it if so.
func (j *judge) keeps(r *row, counts *kept) (bool, error) {
	switch {
	case r.state.Open():
		counts.letters++
	case r.state == delivery.Waiting && len(r.class) > 0:
		counts.unsent++
	case r.suspect:
		counts.suspect++
	case !r.state.Settled():
		counts.unknown++
	case j.held == nil:
		return false, nil
	default:
		open, err := j.HasOpen(r.key)
		held, heldErr := j.held.First(hashOf(r.key))
		if err = cmp.Or(err, heldErr); err != nil || !open && held == nil {
			return err != nil, err
		}
		counts.evidence++
	}
	return true, nil
}

const hashBytes = 16

func hashOf(key []byte) []byte {
	sum := sha256.Sum256(key)
	return sum[:hashBytes]
}

// holdKeys fills j.held, if that is needed.
func (j *judge) holdKeys(ctx context.Context, o database.DB, tables []*pruned) error {
	tables = slices.DeleteFunc(slices.Clone(tables), func(t *pruned) bool { return j.Whole(t.outbox.Table) && t.audit.Held() == "" })
	if j.Open == 0 && len(tables) == 0 {
		return nil
	}
	if compacted, err := anyCompacted(ctx, o); !compacted {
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
				if r.state != delivery.Unknown && !r.suspect {
					return nil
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
func anyCompacted(ctx context.Context, o database.DB) (bool, error) {
	reader, err := o.NewReader(ctx, broker.Patience{Timeout: time.Minute})
	if reader == nil {
		return false, err
	}
	defer reader.Close()
	partitions, err := reader.Ends(ctx, o.TopicPatterns())
	own := o.RouteConfig().Reserved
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
	if j.held != nil {
		j.held.Close()
	}
}

// summary continues the summary of a table.
func (k kept) summary(o database.DB) (text string) {
	if k.letters > 0 {
		text += plural.Sprintf("; kept %d old row{|s} of open dead letters: `walferry dlq retry` settles {it|them}", k.letters)
	}
	if k.unsent > 0 {
		text += plural.Sprintf("; kept %d old row{|s} that polling has not sent", k.unsent)
	}
	if k.suspect > 0 {
		text += plural.Sprintf("; kept %d old row{|s} of periods that have unsent rows, or may have: `walferry audit` names them", k.suspect)
	}
	if k.evidence > 0 {
		text += plural.Sprintf("; kept %d old row{|s} until the other events of their keys are settled, because a topic is compacted", k.evidence)
	}
	if k.unknown > 0 {
		text += plural.Sprintf("; kept %d old {row that is|rows that are} not known to be delivered: %s", k.unknown, delivery.HowToSettle(o))
	}
	return text
}
