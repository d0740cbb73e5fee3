package consume

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/internal/progress"
	"github.com/walferry/walferry/consume/internal/scope"
	"github.com/walferry/walferry/consume/subscribe"
)

// place is a partition's name.
type place struct {
	topic     string
	partition int32
}

// assignment is Kafka's side of one assignment of a partition, and its [engine.Source].
type assignment struct {
	consumer  *Consumer
	partition *engine.Partition[*kgo.Record]
	own       bool // of a retry topic or the replay topic
	tier      int  // see tiersOf

	// These need the lock of assignments.
	cursor    progress.Cursor
	committed mark  // the last commit
	fresh     bool  // a commit has something to say even if no record arrives
	end       int64 // of the partition in Kafka; -1: unknown
}

// accept notes a record, and reports whether a handler needs it. Offsets may have gaps, of compaction and transactions.
func (a *assignment) accept(r *kgo.Record) bool {
	// The commit must pass the marker that ends a transaction. Otherwise it is out of range once retention has emptied a quiet partition.
	return a.cursor.Accept(r.Offset, r.LeaderEpoch) && !r.Attrs.IsControl() && !isReplayMark(r)
}

// progress returns what may be committed. It is false if there is nothing new to say.
func (a *assignment) progress() (progress.Progress, bool) {
	return a.cursor.Progress(a.partition.Open()), a.cursor.Next >= 0 || a.fresh
}

// view returns a record as handlers see it.
func (a *assignment) view(r *kgo.Record) *kgo.Record {
	if a.own {
		return original(r)
	}
	return r
}

func (*assignment) Describe(r *kgo.Record) ([]byte, int64, int) { return r.Key, r.Offset, size(r) }

func (*assignment) Name(r *kgo.Record) string { return strconv.FormatInt(r.Offset, 10) }

func (*assignment) Clone(r *kgo.Record) *kgo.Record { return clone(r) }

// Finish has nothing to do: the next commit asks the engine.
func (*assignment) Finish(*kgo.Record) {}

func (a *assignment) Origin(r *kgo.Record) engine.Origin {
	at := originOf(a.view(r))
	if a.tier > 0 {
		at.Attempts = int(number(r, subscribe.HeaderAttempts))
	}
	return at
}

func (a *assignment) Forward(ctx context.Context, r *kgo.Record, v *engine.Verdict) error {
	return a.consumer.forward(ctx, a.view(r), v)
}

// Save commits all partitions, so that those of one rebalance need few requests.
func (a *assignment) Save(ctx context.Context) error {
	c := a.consumer
	if c.client == nil {
		return nil
	}
	c.committed.Lock()
	defer c.committed.Unlock()
	defer engine.Signal(c.assigned.saved)
	return c.commit(ctx, c.client, c.assigned.places())
}

func (a *assignment) Resume() {
	engine.Signal(a.consumer.assigned.room)
	engine.Signal(a.consumer.assigned.breath)
}

// errNotDue makes a record of a retry topic wait, like one that has failed. So it holds no worker, and a full partition is paused.
var errNotDue = errors.New("consume: the record waits for the delay of its retry topic")

// admit returns why the handler must not get a record of the group's own topics now.
func (a *assignment) admit(ctx context.Context, r *kgo.Record) error {
	c := a.consumer
	if topic := header(r, subscribe.HeaderTopic); topic != "" && !c.reads(topic) {
		err := fmt.Errorf("consume: the record comes from topic %q, which is not in Config.Topics: use a group for each consumer, "+
			"and keep this group for the one that reads that topic", topic)
		c.log.State(ctx, slog.LevelError, "consume: a record of another consumer keeps its place", engine.About(originOf(r), 0, err)...)
		return err
	}
	if a.tier > 0 {
		// Kafka rounds timestamps down to milliseconds.
		if early := time.Until(r.Timestamp.Add(c.delays[a.tier-1] + time.Millisecond)); early > 0 {
			return subscribe.RetryAfter(early, errNotDue)
		}
	}
	return nil
}

// Call gives records to the handler, and restores them unless it succeeds. That is deferred, so it also follows a panic and runtime.Goexit.
func (a *assignment) Call(call *engine.Call[*kgo.Record]) error {
	c, items := a.consumer, call.Items
	backups := backupsOf(call)
	var one [1]kgo.Record // on the stack, a copy costs the garbage collector nothing
	one[0] = *items[0].Record
	fetched := one[:]
	for i, it := range items {
		if i > 0 {
			fetched = append(fetched, *it.Record)
		}
		backups[i].save(it.Record, it.Size)
	}
	succeeded := false
	defer func() {
		for i, it := range items {
			if !succeeded {
				it.Record = clone(backups[i].restore(fetched[i]))
			}
			if it.Size > 8<<10 {
				backups[i] = backup{}
			}
		}
	}()
	ctx, r := call.Ctx, a.view(items[0].Record)
	if r.Context != nil && len(items) == 1 {
		ctx = withValues{ctx, context.WithoutCancel(r.Context)}
	}
	if a.tier > 0 {
		ctx = scope.WithRetried(ctx)
	}
	var records []*kgo.Record
	if call.Scope != nil {
		records = append(make([]*kgo.Record, 0, len(items)), r)
		for _, it := range items[1:] {
			records = append(records, it.Record)
		}
		call.Scope.Records = records
		ctx = call.Scope.Begin(ctx, c.hooksFor(records))
	}
	var err error
	if c.handleBatch != nil {
		err = c.handleBatch(ctx, slices.Clone(records))
	} else {
		err = c.handle(ctx, r)
	}
	succeeded = err == nil
	return err
}

// backupsOf returns a backup for each item, from the memory of the worker.
func backupsOf(call *engine.Call[*kgo.Record]) []backup {
	kept, _ := call.Memory.(*[]backup)
	if kept == nil {
		kept = new([]backup)
		call.Memory = kept
	}
	if n := len(call.Items); n < len(*kept) {
		*kept = slices.Delete(*kept, n, len(*kept)) // the others would keep old fetches alive
	} else if n > len(*kept) {
		*kept = append(*kept, make([]backup, n-len(*kept))...)
	}
	return *kept
}

// withValues adds the values of a record's context, where hooks of the client put the trace.
type withValues struct {
	context.Context
	values context.Context
}

func (c withValues) Value(key any) any {
	if v := c.values.Value(key); v != nil {
		return v
	}
	return c.Context.Value(key)
}
