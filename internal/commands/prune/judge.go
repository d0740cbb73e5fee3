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
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// judge collects the facts about rows, and asks delivery.Decide.
type judge struct {
	*delivery.Evidence

	// held has the hashed keys of the rows that a later command may publish. The other rows of such a key must stay:
	// once compaction has removed a tombstone, only these rows show that the unsent event is superseded.
	//
	// holdKeys sets it before any row is judged. It stays nil if no topic is compacted, or if no dead letter is open
	// and no table can have such a row.
	held *spill.Table
}

// row is what prune reads of a row.
type row struct {
	delivery.RowHeader

	// ctid is the place of the row in its leaf.
	ctid string

	// key is the aggregate ID. It is read only if judge.held is not nil.
	key []byte

	// period is what the totals say about the period of the row.
	period audit.PeriodState

	// wasIgnored says that an earlier entry of ignore.topics may have left the row out. topic matters only then.
	wasIgnored bool
	topic      string
}

// maxPayload is the size up to which a payload is read to find out whether its row is left out.
const maxPayload = 8 << 20

// eachRow visits the rows of a FROM clause. It reads ids, keys and payloads only if a decision can depend on them.
// visit must not keep the row.
func (t *pruner) eachRow(ctx context.Context, from string, visit func(*row) error) error {
	text := func(role int, needed bool) string {
		if !needed || t.outbox.Columns[role] == "" {
			return "null::text"
		}
		return table.TextSQL(pg.QuoteIdentifier(t.outbox.Columns[role]))
	}
	payload := text(decode.RolePayload, t.judge.NeedsPayload())
	var (
		r       = row{RowHeader: delivery.RowHeader{Table: t.outbox.Table}}
		class   []byte
		columns []string
		into    []any
	)
	read := func(target any, sql string) {
		into = append(into, target)
		columns = append(columns, sql)
	}
	read(&r.ctid, "ctid::text")
	read(&r.Relation, "tableoid")
	read(&r.XID, table.FullXID("xmin", nextXID))
	read(&r.ID, text(decode.RoleID, t.judge.Open > 0 || t.judge.NeedsPayload()))
	read(&r.key, text(decode.RoleAggregateID, t.judge.held != nil))
	read(&class, cmp.Or(t.judge.Class(t.outbox.Table), "null::text"))
	read(&r.period, t.audit.StateSQL())
	read(&r.Payload, fmt.Sprintf("left(%s, %d)", payload, maxPayload))
	if sql := t.judge.TopicValuesSQL(t.outbox.Table); sql != "" {
		read(&r.TopicValues, sql)
	}

	// The former entries of ignore.topics need two more columns, which only former.Has interprets.
	var values [][]byte
	var older []bool
	former := t.judge.Former.Table(t.outbox.Table)
	if former != nil {
		columns = append(columns, former.SQL())
		into = append(into, &values, &older)
	}
	sql := "/* walferry:rows */ select " + strings.Join(columns, ", ") + " " + from
	_, err := searchpath.ForEachRow(ctx, t.conn, sql, nil, into, func() error {
		r.Class = 0
		if len(class) > 0 {
			r.Class = class[0]
		}
		r.TooLarge = len(r.Payload) >= maxPayload
		r.topic, r.wasIgnored = former.Has(values, older)
		t.checked(1)
		return visit(&r)
	})
	return err
}

// decide returns the decision on a row that the bridge has passed. For the advice in the result, it also notes the formerly
// ignored topic of the row, and the readers that keep the row.
func (t *pruner) decide(r *row) (delivery.PruneDecision, error) {
	facts, err := t.judge.FactsOfHeader(r.RowHeader, r.period)
	if err != nil {
		return delivery.IsUnproven, err
	}
	if facts.ForCompaction, err = t.judge.isForCompaction(r.key); err != nil {
		return delivery.IsUnproven, err
	}
	facts.WasIgnored = r.wasIgnored
	if r.wasIgnored {
		t.judge.Former.Add(&t.wasIgnored, r.topic, 1)
	}
	blocks := func(e readers.Entry) bool { return !e.Releases(r.Relation, r.XID) }
	facts.OtherReader = slices.ContainsFunc(t.others.entries, blocks)
	decision := delivery.Decide(facts)
	if decision == delivery.IsUnreleased {
		for _, e := range t.others.entries {
			isNamed := slices.ContainsFunc(t.blockers, func(named readers.Entry) bool { return named.Reader == e.Reader })
			if blocks(e) && !isNamed {
				t.blockers = append(t.blockers, e)
			}
		}
	}
	return decision, nil
}

// isForCompaction reports whether a compacted topic needs the rows of a key, because the key has an open dead letter or a
// row that may still be published.
func (j *judge) isForCompaction(key []byte) (bool, error) {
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

// holdKeys reads the tables that may have unsent rows, and sets j.held. It looks at rows of any age, and at all tables
// before any is pruned, because tables may share a topic.
func (j *judge) holdKeys(ctx context.Context, db database.DB, tables []*pruner) error {
	hasNoUnsentRows := func(t *pruner) bool { return t.allStreamed() && !j.LeftOutRows.Holds() }
	tables = slices.DeleteFunc(slices.Clone(tables), hasNoUnsentRows)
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
				decision := delivery.Decide(facts)
				mayBeRepaired := decision == delivery.IsUnproven || facts.Period.Holds()
				mayBeReplayed := decision == delivery.IsLeftOut || r.wasIgnored
				mayBePublished := mayBeRepaired || mayBeReplayed
				if err != nil || !mayBePublished {
					return err
				}
				return j.held.Add(hashOf(r.key))
			})
		})
		if err := t.explain(ctx, err); err != nil && !t.match.Empty(ctx, t.conn) {
			return err
		}
	}
	return nil
}

// allStreamed reports whether the streak covers the whole table, and neither an alarm nor a formerly ignored topic
// casts doubt on a row. It reads no row.
func (t *pruner) allStreamed() bool {
	return t.judge.Whole(t.outbox.Table) && !t.audit.Holds() && t.judge.Former == nil
}

// anyCompacted reports whether events may go to a topic that is compacted, or whose policy cannot be read.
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
		topic, err := reader.Describe(ctx, p.Topic)
		if err != nil {
			return false, err
		}
		if topic.Compacted {
			return true, nil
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
