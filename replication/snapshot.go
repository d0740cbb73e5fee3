package replication

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/prepared"
)

// snapshot says which transactions of a server had ended at one moment. A transaction whose COMMIT
// waits for a standby server has not.
//
// Transaction IDs have 32 bits here, as in the stream. The zero snapshot shows no transaction.
type snapshot struct {
	xmin, xmax uint32
	running    []uint32

	// These were read after the snapshot was taken.
	walEnd       event.LSN
	nextXID      uint32
	standbyNames string
}

// firstXID is Postgres' FirstNormalTransactionId. Its age tells the next ID, without using one up.
const firstXID = 3

func readSnapshot(ctx context.Context, conn *pgx.Conn) (s snapshot, err error) {
	var text string
	var age int32
	err = prepared.QueryRow(ctx, conn, `/* walferry:commits */ select pg_current_snapshot()::text,
		pg_current_wal_insert_lsn(), age('3'::xid), current_setting('synchronous_standby_names')`).
		Scan(&text, &s.walEnd, &age, &s.standbyNames)
	if err != nil {
		return s, fmt.Errorf("read the running transactions: %w", err)
	}
	s.nextXID = firstXID + uint32(age)
	return s, s.parse(text)
}

// parse reads the text of a pg_snapshot, such as 10:20:10,14.
func (s *snapshot) parse(text string) error {
	var ids []uint32
	for field := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ':' || r == ',' }) {
		id, err := strconv.ParseUint(field, 10, 64)
		if err != nil {
			return fmt.Errorf("read a snapshot: %w", err)
		}
		ids = append(ids, uint32(id))
	}
	if len(ids) < 2 {
		return fmt.Errorf("%q is not a snapshot", text)
	}
	s.xmin = ids[0]
	s.xmax = ids[1]
	s.running = ids[2:]
	return nil
}

// shows reports whether the transaction with an ID and a commit LSN had ended. IDs repeat, but not
// before the end of the WAL of that moment, so a snapshot needs no expiry.
func (s *snapshot) shows(xid uint32, commit event.LSN) bool {
	if commit >= s.walEnd {
		return false
	}
	return precedes(xid, s.xmin) || precedes(xid, s.xmax) && !slices.Contains(s.running, xid)
}

// showsAllBefore reports whether all transactions before an ID had ended.
func (s *snapshot) showsAllBefore(xid uint32) bool { return !precedes(s.xmin, xid) }

// precedes compares transaction IDs, which wrap around.
func precedes(a, b uint32) bool { return int32(a-b) < 0 }
