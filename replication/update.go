package replication

import (
	"encoding/binary"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pgoutput"
)

// update is a standby status update.
type update struct {
	lsn event.LSN
	// confirms makes lsn the flush position. Without one, the update moves no slot and releases no
	// COMMIT (syncrep.c), but its write position still lets Postgres shut down (WalSndDone).
	confirms bool
	reply    bool // it asks for a keepalive
}

// encode returns u as CopyData. A confirmation has two messages. The first has lsn as write, flush
// and apply position. The second has no flush position, so that Postgres stops treating us as a
// synchronous standby. Otherwise, under *, every COMMIT would wait for Kafka, even with a real standby.
// Between the two, Postgres may ignore the reply of a real standby, and that COMMIT waits for its next one.
func (u update) encode(now time.Time) []byte {
	b := make([]byte, 0, 2*39)
	if !u.confirms {
		return appendUpdate(b, u.lsn, 0, now, u.reply)
	}
	b = appendUpdate(b, u.lsn, u.lsn, now, u.reply)
	return appendUpdate(b, u.lsn, 0, now, false)
}

func appendUpdate(b []byte, lsn, flush event.LSN, now time.Time, reply bool) []byte {
	b = append(b, 'd', 0, 0, 0, 38, pglogrepl.StandbyStatusUpdateByteID)
	for _, position := range [...]event.LSN{lsn, flush, lsn} { // write, flush, apply
		b = binary.BigEndian.AppendUint64(b, uint64(position))
	}
	b = binary.BigEndian.AppendUint64(b, uint64(now.UnixMicro()-pgoutput.Epoch))
	if reply {
		return append(b, 1)
	}
	return append(b, 0)
}
