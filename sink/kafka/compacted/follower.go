package compacted

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

const (
	// stepTimeout limits the time without progress. The whole time has no limit, because the topic may be long.
	stepTimeout = 30 * time.Second
	// electionTime is how long the partition may have no leader.
	electionTime = 5 * time.Second
	// firstPassPause is the longest pause in the first pass that never counts as an absence. Otherwise a topic with a tiny
	// delete.retention.ms could not be read at all.
	firstPassPause = time.Minute
)

// follower keeps contents equal to what a new reader would find in the topic. It belongs to one goroutine.
type follower struct {
	topic  string
	leader *leader // nil while it is not connected
	passes int     // how often it has begun
	pass

	// delay says why catchUp has not returned yet, or is nil. Any goroutine may read it.
	delay atomic.Pointer[error]
	// bytes is the size of the batches of this pass. Any goroutine may read it.
	bytes atomic.Int64
}

// pass is all that a follower forgets when it begins again.
type pass struct {
	contents *contents
	topicID  [16]byte
	start    int64     // the start of the log
	next     int64     // the first offset that was not read
	last     *identity // of the last record that was read; nil before the first
	caughtUp bool      // it has reached the end at least once
	// present is when it last began a read that reached the end. Until then, it is when it last began a fetch.
	present moment
}

// identity tells a record from another one that has its offset after a truncation.
type identity struct {
	offset, timestamp, producer int64
	leaderEpoch                 int32
	key, value                  uint32 // checksums
}

func identityOf(r *kgo.Record) identity {
	return identity{r.Offset, r.Timestamp.UnixMilli(), r.ProducerID, r.LeaderEpoch, crc32.ChecksumIEEE(r.Key), crc32.ChecksumIEEE(r.Value)}
}

// moment is a time by both clocks. The monotonic one stands still while the host is suspended, and the other one can be set back.
type moment struct{ monotonic, wall time.Time }

func now() moment {
	t := time.Now()
	return moment{t, t.Round(0)}
}

func (m moment) elapsed() time.Duration { return max(time.Since(m.monotonic), time.Since(m.wall)) }

func newFollower(topic string) *follower {
	return &follower{topic: topic, pass: pass{contents: newContents(map[string]bool{})}}
}

// beginAgain forgets all that was read. The next fetch is from the start of the log.
func (f *follower) beginAgain() {
	f.passes++
	f.bytes.Store(0)
	f.pass = pass{contents: newContents(f.contents.wanted), topicID: f.topicID, start: f.start, next: f.start}
}

func (f *follower) disconnect() {
	if f.leader != nil {
		f.leader.close()
		f.leader = nil
	}
}

// catchUp reads to the present end. A missing topic counts as empty. After an error, the next call continues where this one has stopped.
func (f *follower) catchUp(ctx context.Context, opts []kgo.Opt) error {
	defer f.delay.Store(nil)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(stepTimeout, func() { cancel(context.DeadlineExceeded) })
	defer stalled.Stop()
	lastProgress := time.Now()
	progress := func() {
		stalled.Reset(stepTimeout)
		lastProgress = time.Now()
	}

	var failure error // of the last attempt that was not interrupted
	for pause := time.Duration(0); ctx.Err() == nil; pause = min(2*pause+10*time.Millisecond, time.Second) {
		located, err := f.attempt(ctx, opts, progress)
		if err == nil {
			return nil
		}
		f.disconnect()
		if ctx.Err() != nil {
			if errors.Is(err, kafkaclient.ThrottledError{}) {
				failure = err
			}
			break
		}
		if !located && errors.Is(err, kerr.UnknownTopicOrPartition) {
			f.beginAgain()
			return nil
		}
		electing := errors.Is(err, kerr.LeaderNotAvailable) && time.Since(lastProgress) < electionTime
		leaderFailed := located && !IsRefusal(err) // kgo has already repeated the request that locates it
		if !electing && !leaderFailed {
			return err
		}
		failure = err
		f.delay.Store(&err)
		wait.For(ctx, pause)
	}
	if failure == nil {
		return context.Cause(ctx)
	}
	return kafkaclient.WithCause(ctx, failure)
}

// IsRefusal reports whether the brokers would give the same answer again.
func IsRefusal(err error) bool {
	answer, ok := errors.AsType[*kerr.Error](err)
	return ok && !answer.Retriable && !errors.Is(err, kerr.OffsetOutOfRange)
}

// attempt is catchUp without retries. located is false if it has not found the leader.
func (f *follower) attempt(ctx context.Context, opts []kgo.Opt, progress func()) (located bool, err error) {
	reconnects := f.leader == nil
	if reconnects {
		if f.leader, err = newLeader(ctx, f.topic, opts); err != nil {
			return false, err
		}
	}
	defer context.AfterFunc(ctx, f.leader.stop)()
	if reconnects {
		if err := f.leader.locate(ctx); err != nil {
			return false, err
		}
	}

	began := now()
	end, err := f.compareWithLog(ctx, reconnects)
	if err == nil {
		err = f.readTo(ctx, end, progress)
	}
	if err == nil {
		err = f.leader.confirm(ctx)
	}
	if err == nil {
		f.caughtUp = true
		f.present = began
	}
	return true, err
}

// compareWithLog begins again unless the log continues what was read. It returns the end of the log.
func (f *follower) compareWithLog(ctx context.Context, reconnected bool) (end int64, err error) {
	start, err := f.leader.offset(ctx, logStart)
	if err != nil {
		return 0, err
	}
	if end, err = f.leader.offset(ctx, logEnd); err != nil {
		return 0, err
	}
	replaced := f.leader.topicID != f.topicID
	truncated := start != f.start || end < f.next
	if replaced || truncated {
		f.topicID = f.leader.topicID
		f.start = start
		f.beginAgain()
	}
	if !reconnected || f.last == nil {
		return end, nil
	}

	// A truncated log may have grown again.
	again, err := f.leader.fetch(ctx, f.last.offset, 1)
	if err != nil {
		return 0, err
	}
	if len(again.records) == 0 || identityOf(again.records[0]) != *f.last {
		f.beginAgain()
	}
	return end, nil
}

// readTo reads at least up to end. It also reads what is written meanwhile, because compaction may remove an unread value in favour of that.
func (f *follower) readTo(ctx context.Context, end int64, progress func()) error {
	for f.next < end {
		asked := now()
		got, err := f.leader.fetch(ctx, f.next, f.leader.fetchBytes())
		if err != nil {
			return err
		}
		progress()
		skipsOffsets := int64(len(got.records)) < got.next-f.next
		if skipsOffsets && f.wasAbsent(ctx) {
			f.beginAgain()
			continue
		}
		f.apply(got, asked)
		end = max(end, got.end)
		f.delay.Store(new(fmt.Errorf("%w, at offset %d of %d", ErrStillReading, f.next, end)))
	}
	f.delay.Store(nil)
	return nil
}

func (f *follower) apply(got fetched, asked moment) {
	f.contents.add(got.records, asked.monotonic)
	if n := len(got.records); n > 0 {
		f.last = new(identityOf(got.records[n-1]))
	}
	f.next = got.next
	f.bytes.Add(int64(got.bytes))
	if !f.caughtUp {
		f.present = asked
	}
}

// wasAbsent reports whether compaction has had the time to remove a tombstone or a marker for a record that was read.
// Half of the retention is a margin for the brokers' clocks.
func (f *follower) wasAbsent(ctx context.Context) bool {
	absence := f.present.elapsed()
	continuesFirstPass := !f.caughtUp && absence <= firstPassPause
	if f.last == nil || continuesFirstPass {
		return false
	}
	return absence >= f.leader.deleteRetention(ctx)/2
}
