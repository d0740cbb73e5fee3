package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/spill"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
)

// publish sends the missing outbox rows to Kafka in order, and waits until all in-sync replicas have them. It uses no Kafka transaction, even with
// exactly-once delivery, so consumers see the records immediately. If the process is killed, the next run finds them in the topics.
func (r *recovery) publish(ctx context.Context, missing *spill.Index) (err error) {
	r.report.Topics = map[string]int64{}
	if r.report.Missing == 0 {
		return nil
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	cfg := r.TableSinkConfig()
	cfg.Create.Created = func(t kafka.NewTopic) { r.tell("created topic %s", t) }
	cfg.Acknowledged = func(rec *kgo.Record) {
		if err := r.sent(rec); err != nil {
			fail(err)
		}
	}
	k, err := r.OpenSink(ctx, cfg)
	if err != nil {
		return err
	}
	defer k.Close()
	router := route.New(cfg.Route)
	for i := range r.tables {
		q := r.query(i)
		q.Broken = func(*table.RowError) error { return nil } // skip invalid rows: they were already dead-lettered or reported as lost
		if err := ops.ReadMessages(ctx, r.snapshot, router, q, func(row *table.Row, m *route.Message) error {
			if is, err := missing.Has(identity(m.Topic, m.Key, m.ID())); !is {
				return err
			}
			return k.Publish(ctx, &row.Event, time.Now(), row.Done(r.tables[i], fail))
		}); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	}
	err = k.Flush(ctx)
	return cmp.Or(context.Cause(ctx), err)
}

// sent counts an acknowledged Kafka record in the recovery report, and calls the Progress and Sent callbacks.
func (r *recovery) sent(rec *kgo.Record) error {
	id, _ := kafka.Header(rec, event.HeaderID)
	s := Sent{string(id), rec.Topic, rec.Partition, rec.Offset}
	if r.report.Sent == 0 {
		r.report.First = s
	}
	r.report.Last = s
	r.report.Sent++
	r.report.Topics[s.Topic]++
	r.progress(stageSending, r.report.Sent, r.report.Missing)
	if r.Sent == nil {
		return nil
	}
	return r.Sent(s)
}

// finish writes the new checkpoint and then, unless the old slot is kept, creates the permanent slot. In the reverse order, a crash could
// leave the slot ahead of the checkpoint, which looks like lost events.
func (r *recovery) finish(ctx context.Context) error {
	resume := checkpoint.Resume{From: replication.Progress{Flushed: r.server.Start}, Snapshot: r.snapshot.XIDs}
	if r.kept != nil {
		resume = *r.kept
		if err := r.checkSlotUnmoved(ctx); err != nil {
			return err
		}
	}
	cfg, err := r.Checkpoints(r.server.SystemID)
	if err != nil {
		return err
	}
	k := &checkpoint.Keeper{Store: r.store, Key: cfg.Key, Kept: r.IndexKept(), ConfiguredMessages: r.Database.PrefixGiven}
	if err := k.Begin(ctx, r.server, resume, true); err != nil {
		return err
	}
	r.report.Start = resume.From.Flushed
	r.tell("wrote the checkpoint, at %s, to topic %s", resume.From.Flushed, r.Checkpoint.Topic)
	if r.kept != nil {
		return nil
	}
	if err := r.dropLostSlot(ctx); err != nil {
		return err
	}
	if err := r.creator.Persist(ctx, r.Database.Slot); err != nil {
		return err
	}
	r.tell("created slot %s", r.Database.Slot)
	return nil
}

// checkSlotUnmoved fails if another process is using the existing slot, or has advanced it during the recovery.
func (r *recovery) checkSlotUnmoved(ctx context.Context) error {
	now, err := replication.ReadSlot(ctx, r.conn, r.Database.Slot)
	switch {
	case err != nil:
		return err
	case now.Active || now.ConfirmedFlush != r.slot.ConfirmedFlush:
		return hint.Errorf("stop the process that reads it, and try again", "slot %q was used meanwhile: it is at %s, and was at %s", r.Database.Slot, now.ConfirmedFlush, r.slot.ConfirmedFlush)
	}
	return nil
}

// dropLostSlot drops the slot that Postgres has invalidated, if it still exists.
func (r *recovery) dropLostSlot(ctx context.Context) error {
	now, err := replication.ReadSlot(ctx, r.conn, r.Database.Slot)
	if errors.Is(err, replication.ErrNoSlot) {
		return nil
	}
	if err != nil {
		return err
	}
	if _, ok := errors.AsType[*replication.SlotLostError](now.Check(r.creator.Server.Database)); !ok {
		return hint.Errorf("find out who created it, and run `walferry recover` again", "slot %q was created again meanwhile, and is not lost", r.Database.Slot)
	}
	if _, err := r.conn.Exec(ctx, `/* walferry:drop */ select pg_drop_replication_slot($1)`, r.Database.Slot); err != nil {
		return fmt.Errorf("drop the lost slot %q: %w", r.Database.Slot, err)
	}
	r.tell("dropped the lost slot %s", r.Database.Slot)
	return nil
}
