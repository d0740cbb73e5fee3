package consume

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/internal/scope"
)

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

func (c *Consumer) hooksFor(records []*kgo.Record) (hooks []scope.Hook) {
	for _, h := range c.hooks {
		if h.Call != nil {
			hooks = append(hooks, func(ctx context.Context) (context.Context, func(error)) { return h.Call(ctx, c.cfg.Group, records) })
		}
	}
	return hooks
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
