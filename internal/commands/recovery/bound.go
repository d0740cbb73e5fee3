package recovery

import (
	"fmt"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/table"
)

// bound limits the search for unpublished outbox rows. It selects the candidates, and the records to compare them with.
// The zero bound selects all rows and records.
type bound struct {
	// since is the lowest transaction ID, with its epoch, whose rows may be unpublished. 0 selects all rows.
	since uint64

	// from is the record time from which topics are read. The zero time means from the beginning.
	from time.Time

	// why tells the user how the bound was chosen.
	why string
}

func (b bound) selectsAll() bool { return b.since == 0 }

func (b bound) describe(to broker.Broker) string {
	if _, readable := to.(broker.Readable); !readable {
		return b.why
	}
	from := "from the beginning"
	if !b.from.IsZero() {
		from = "from " + b.from.UTC().Format(time.RFC3339) + " on"
	}
	return b.why + "; topics are read " + from
}

// newBound returns a bound that selects the outbox rows that may still have been unpublished at checkpoint c. shared is
// the LSN up to which this server has the same WAL as the server that c was written for.
//
// A checkpoint stores a snapshot that was taken before the checkpoint's LSN. Transactions below that snapshot's xmin
// had already ended, so their rows were committed before that LSN and are published. Savepoints are handled too:
// snapshots do not list subtransaction IDs, but those are always higher than the parent's ID.
func newBound(c *checkpoint.Checkpoint, shared event.LSN, server checkpoint.ServerState, entries []checkpoint.Entry) bound {
	if changed := c.Membership.Changed(server.Membership); changed != "" {
		return bound{why: "every row is a candidate, because " + changed + ": rows that were written meanwhile may be before the checkpoint"}
	}
	entries = ofHistory(entries, server)
	snapshot := c.Snapshot
	why := fmt.Sprintf("the checkpoint at %s", c.Pos)
	if c.Pos > shared {
		// A promotion discarded the checkpoint's WAL, and the lost transaction IDs may be reused. Use the snapshot of
		// an earlier checkpoint.
		snapshot = ""
		for _, e := range entries { // oldest first, so the newest matching checkpoint wins
			if e.Pos <= shared && e.Snapshot != "" {
				snapshot = e.Snapshot
				why = fmt.Sprintf("the position %s of %s, because the server does not have the checkpoint's WAL after %s",
					e.Pos, e.Time.UTC().Format(time.RFC3339), shared)
			}
		}
	}
	xmin, _, ok := table.SnapshotLimits(snapshot)
	if !ok {
		return bound{why: fmt.Sprintf("every row is a candidate, because it is not known which transactions had ended before %s", min(c.Pos, shared))}
	}
	return bound{
		since: xmin,
		from:  earliestRecord(xmin, entries),
		why:   fmt.Sprintf("rows of transaction %d and later ones are candidates, by %s", xmin, why),
	}
}

// ofHistory returns the past checkpoints that belong to this server's cluster and timeline history.
func ofHistory(entries []checkpoint.Entry, server checkpoint.ServerState) []checkpoint.Entry {
	return slices.DeleteFunc(slices.Clone(entries), func(e checkpoint.Entry) bool { return !e.On(server.SystemID, server.Timelines) })
}

// earliestRecord returns a time before the timestamps of all records of transaction xid and later transactions. A
// record's timestamp is its commit time or later. entries are past checkpoints, each with a Postgres snapshot.
//
// If a snapshot's xmax is at most xid, the transaction committed after the snapshot was taken. An entry's time is later
// than its snapshot, though: the entry is written only once the bridge has reached the snapshot's LSN.
// checkpoint.Keeper takes a new snapshot only after writing the previous one. So snapshot N is newer than the last
// entry with snapshot N-2.
func earliestRecord(xid uint64, entries []checkpoint.Entry) time.Time {
	previous := ""
	distinct := 0
	for _, e := range slices.Backward(entries) {
		_, xmax, ok := table.SnapshotLimits(e.Snapshot)
		takenBeforeCommit := ok && xmax <= xid
		if !takenBeforeCommit || e.Snapshot == previous {
			continue
		}
		previous = e.Snapshot
		distinct++
		if distinct == 3 { // snapshots N, N-1 and N-2
			return e.Time.Add(-commands.ClockSkew)
		}
	}
	return time.Time{}
}
