package catchup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/guard"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/replication"
)

// leastRoom is how much WAL may be written before a leg has noticed it: the slot is polled every 5 s.
const leastRoom = 512 << 20

var errRoom = errors.New("the slot has little room under max_slot_wal_keep_size, and only the stream frees WAL continuously")

// cramped reports whether a slot has too little room for a leg, which frees no WAL: less than half of its limit, or less than leastRoom.
func cramped(slot *replication.Slot) bool {
	room := guard.RoomOf(slot)
	return room != nil && (room.Tight() || room.Left < leastRoom)
}

// checkRoom fails with errRoom if a slot is cramped.
func (c *conn) checkRoom(ctx context.Context, name string) error {
	return c.call(ctx, callTime, func(ctx context.Context) error {
		slot, err := replication.ReadSlot(ctx, c.Conn, name)
		if err == nil && cramped(slot) {
			return errRoom
		}
		return err
	})
}

// mostKept returns how much WAL a slot may keep before it is cramped, or 0 without a limit. It fails if that is no more than the least backlog.
func (c *conn) mostKept(ctx context.Context, backlog int64) (int64, error) {
	var limit, always int64
	err := c.ask(ctx, `/* walferry:limit */ select pg_size_bytes(current_setting('max_slot_wal_keep_size')), pg_size_bytes(current_setting('wal_keep_size'))`).
		Scan(&limit, &always)
	if err != nil {
		return 0, fmt.Errorf("read max_slot_wal_keep_size: %w", err)
	}
	if limit < 0 {
		return 0, nil
	}
	limit = max(limit, always)
	if most := min(limit/2, limit-leastRoom); most > backlog {
		return most, nil
	}
	return 0, hint.Errorf(fmt.Sprintf("if the disk has the space: ALTER SYSTEM SET max_slot_wal_keep_size = '%dMB'; SELECT pg_reload_conf();", 4*max(backlog, leastRoom)>>20),
		"max_slot_wal_keep_size is %s, and a catch-up needs half of it and at least %s unused", humanize.IBytes(uint64(limit)), humanize.IBytes(leastRoom))
}

// follow lets the walsender free WAL during a leg. As long as wanted returns true, it discards the messages of the stream up to the LSN
// that published returns. A leg that lacks room ends anyway, but not while it waits for the broker. After end, the stream is of no use.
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
			if at = max(at, m.WALEnd); len(m.Data) > 8 && m.Data[0] == 'B' {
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
