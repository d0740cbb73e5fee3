package catchup

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/replication"
)

var errLimit = hint.Errorf("remove the limit if the disk has room for any backlog. Otherwise keep it, and set `catch_up: off`",
	"max_slot_wal_keep_size limits the slot, and only the stream frees WAL continuously")

// follow lets the walsender free WAL during a leg. As long as wanted returns true, it discards the messages of the stream up to the LSN
// that published returns. A new limit ends a leg anyway, but not while it waits for the broker. After end, the stream is of no use.
func follow(ctx context.Context, stream *replication.Stream, wanted func() bool, published func() event.LSN) (end func()) {
	stream.OnLargeMessage(func([]byte, int) []byte { return []byte{0} })
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		var at event.LSN
		for tick := time.Tick(100 * time.Millisecond); ctx.Err() == nil; {
			if !wanted() || at >= published() { // a walsender that runs ahead chooses restart points that are far ahead too
				select {
				case <-tick:
				case <-ctx.Done():
				}
				continue
			}
			m, err := stream.Receive()
			if err != nil { // the session learns of it when its confirmations are not taken
				return
			}
			at = max(at, m.WALEnd)
			if len(m.Data) > 8 && m.Data[0] == 'B' {
				at = event.LSN(binary.BigEndian.Uint64(m.Data[1:]))
			}
		}
	}()
	return func() {
		cancel()
		stream.Interrupt()
		<-ended
	}
}
