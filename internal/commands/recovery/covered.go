package recovery

import (
	"bytes"
	"context"
	"errors"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
)

// coveredRow is the newest outbox row that, according to the checkpoint, has already been published.
type coveredRow struct {
	// xid is the ID of the transaction that wrote the row. It is 0 if no row was found.
	xid uint64

	// table and id name the row for the user.
	table, id string

	topic string

	// digest identifies the record of the row. It is delivery.Named if anyValue is true, and otherwise Namer.Identity.
	digest   delivery.Digest
	anyValue bool

	// recorded says that the row is recorded as delivered.
	recorded bool

	// found says that its record was seen.
	found bool
}

// see notes whether a record is that of the row. id is the Namer.Identity of the record.
func (c *coveredRow) see(id delivery.Digest, k *broker.Stored) {
	if c.anyValue {
		id = delivery.Named(&k.Message)
	}
	if id != c.digest {
		return
	}
	if replay, _ := k.Header(event.HeaderReplay); !bytes.HasSuffix(replay, []byte(commands.Selective)) {
		c.found = true
	}
}

// errFound is returned by a callback to stop reading a topic or table at the first match.
var errFound = errors.New("found")

// checkCovered warns if the newest row that the checkpoint claims is published is missing from its topic. The
// checkpoint may then come from a clone of this server, or predate a restore from backup. In both cases this server has
// reused transaction IDs, so recovery skips rows that were never published. Without a slot, nothing else reveals this.
//
// refuted is true if that row is also recorded as delivered, and its topic is not known to be compacted.
func (s *search) checkCovered(ctx context.Context, covered *coveredRow) (refuted bool, _ error) {
	if covered.xid == 0 || covered.found {
		return false, nil
	}
	t, err := s.topic(ctx, covered.topic)
	if err != nil {
		return false, err
	}
	from := s.byCommit(earliestRecord(covered.xid, s.rows.plan.history))
	err = s.readTopics(ctx, []string{t.name}, from, func(id delivery.Digest, k *broker.Stored) error {
		covered.see(id, k)
		if covered.found {
			return errFound
		}
		return nil
	})
	if errors.Is(err, errFound) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	s.notef("warning: the checkpoint says that row %.100q of %s was published, but topic %s does not have it. If it has not expired there, older rows may be missing too: "+
		"a copy of this server wrote the checkpoint, or this server was restored from a backup. `walferry repair` publishes such rows",
		covered.id, covered.table, covered.topic)
	knownCompacted := t.Compacted && !t.Assumed
	return covered.recorded && !knownCompacted, nil
}

// newestCovered finds the newest outbox row that the checkpoint claims is published. It ignores dead-lettered rows.
func (s *search) newestCovered(ctx context.Context) (covered coveredRow, err error) {
	// With skip_replicated, rows that have a replication origin are never published.
	if s.rows.plan.bound.selectsAll() || s.reader == nil || s.DB.Database.SkipReplicated {
		return covered, nil
	}
	var (
		newest uint64
		query  table.Query // selects the rows of transaction newest
	)
	for _, t := range s.rows.tables {
		if t.NewestOlderXID > newest {
			newest = t.NewestOlderXID
			query = t.NewestOlder
		}
	}
	if newest == 0 {
		return covered, nil
	}
	visit := func(row *table.Row, m *route.Message, _ *table.RowError) error {
		facts, err := s.rows.evidence.Facts(row, delivery.Findings{})
		if err != nil || m == nil || facts.State.Withheld() {
			return err
		}
		covered = coveredRow{
			xid:      newest,
			table:    row.Table(),
			id:       string(row.Event.ID),
			topic:    m.Topic,
			digest:   s.namer.Identity(m),
			anyValue: facts.Settled || s.ownsOtherValue(row),
			recorded: facts.State == delivery.Delivered,
		}
		if covered.anyValue { // an earlier configuration may have had another format
			covered.digest = delivery.Named(m)
		}
		return errFound
	}
	// Any row of the transaction will do, and it may have written the whole table.
	err = commands.ReadMessages(ctx, s.rows.snapshot, s.router, s.DB.Ignoring(), table.Unsorted([]table.Query{query}), visit)
	if errors.Is(err, errFound) {
		err = nil
	}
	return covered, err
}
