package compaction

import (
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
)

func TestRecency(t *testing.T) {
	const cluster = "7000"
	committed := time.UnixMilli(5000)
	fromTable := &decode.Event{Committed: committed}
	fromWAL := &decode.Event{
		Committed: committed,
		Position:  event.Position{SystemID: cluster, Timeline: 1, CommitLSN: 200},
	}
	own := eventDigests{Identity: delivery.Digest{1}}
	earlier := &rankedRow{Rank: 1}
	row := &rankedRow{Rank: 2}
	later := &rankedRow{Rank: 3}
	laterTombstone := &rankedRow{Rank: 3, Tombstone: true}
	other := &lastRecord{Streamed: true, Time: 6000}
	recordAt := func(commit event.LSN) *lastRecord {
		return &lastRecord{Cluster: delivery.DigestOf([]byte(cluster)), Timeline: 1, Commit: commit}
	}

	for name, test := range map[string]struct {
		history keyHistory
		want    Recency
	}{
		"it is the last record": {
			keyHistory{lastRecord: &lastRecord{Digests: own}}, Last,
		},
		"a record has arrived since the command began": {
			keyHistory{lastRecord: &lastRecord{Fresh: true}, row: row, rowOfLastRecord: earlier}, Older,
		},
		"the last record is later in the WAL": {
			keyHistory{event: fromWAL, lastRecord: recordAt(300)}, Older,
		},
		"the last record is earlier in the WAL, whatever the rows say": {
			keyHistory{event: fromWAL, lastRecord: recordAt(100), row: row, rowOfLastRecord: later}, Newer,
		},
		"the last record has a later row": {
			keyHistory{lastRecord: other, row: row, rowOfLastRecord: later}, Older,
		},
		"the last record has an earlier row": {
			keyHistory{lastRecord: other, row: row, rowOfLastRecord: earlier}, Newer,
		},
		"rows were updated": {
			keyHistory{lastRecord: other, row: row, rowOfLastRecord: earlier, orderIsUnknown: true}, Unordered,
		},
		"the bridge has stopped before it": {
			keyHistory{lastRecord: other, row: row, rowOfLastRecord: later, neverStreamed: true}, Newer,
		},
		"it was delivered, and the last record has no row": {
			keyHistory{lastRecord: other, row: row, state: delivery.Delivered}, Older,
		},
		"it has committed after the last record, which has no row": {
			keyHistory{event: fromWAL, lastRecord: &lastRecord{Time: 4000}}, Newer,
		},
		"the time of that record may be from a column": {
			keyHistory{event: fromWAL, lastRecord: &lastRecord{Time: 4000}, timesFromColumn: true}, Undecided,
		},
		"the key never had a record": {
			keyHistory{row: row, newestRow: row}, Newer,
		},
		"a later tombstone was delivered and compacted away": {
			keyHistory{row: row, newestRow: laterTombstone, newestDeliveredRow: laterTombstone, recordsAreGone: true}, Older,
		},
		"a topic that was created again is refilled": {
			keyHistory{row: row, newestRow: later, newestDeliveredRow: later, state: delivery.Delivered}, Newer,
		},
		"a dead letter has a later tombstone that may be delivered": {
			keyHistory{row: row, newestRow: laterTombstone, recordsAreGone: true, state: delivery.DeadLetter}, Undecided,
		},
		"retention may have deleted the record of the key": {
			keyHistory{row: row, newestRow: row, recordsAreGone: true, keysExpire: true}, Vanished,
		},
	} {
		t.Run(name, func(t *testing.T) {
			history := test.history
			history.digests = own
			if history.event == nil {
				history.event = fromTable
			}
			if got := history.recency(); got != test.want {
				t.Errorf("got recency %d, want %d", got, test.want)
			}
		})
	}
}
