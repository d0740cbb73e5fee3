package service

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

// Tx is a transaction of a service's database. Its messages are published if it commits, and only then.
type Tx struct {
	pgx.Tx
	Service *Service
}

// In returns a transaction that the package saga has begun as a Tx.
func (s *Service) In(tx pgx.Tx) Tx { return Tx{tx, s} }

// Transact runs fn in a transaction, and commits if fn returns nil.
func (s *Service) Transact(ctx context.Context, fn func(Tx) error) error {
	return pgx.BeginTxFunc(ctx, s.DB, pgx.TxOptions{}, func(tx pgx.Tx) error { return fn(Tx{tx, s}) })
}

// Changed runs a conditional statement, and reports whether it has changed a row.
func (tx Tx) Changed(ctx context.Context, sql string, args ...any) (bool, error) {
	tag, err := tx.Exec(ctx, sql, args...)
	return tag.RowsAffected() > 0, err
}

// Send writes messages about an order to the outbox.
func (tx Tx) Send(ctx context.Context, o message.Order, types ...message.Type) error {
	for _, t := range types {
		if err := tx.SendMessage(ctx, message.Message{Type: t, Order: o}); err != nil {
			return err
		}
	}
	return nil
}

// SendMessage writes a message to the outbox.
func (tx Tx) SendMessage(ctx context.Context, m message.Message) error {
	return tx.write(ctx, outbox.NewID(), m)
}

// SendOnce is for code that may run again although it has committed. The message's ID is derived from the cause, the type and the order.
// If that ID was sent before, SendOnce does nothing and returns false.
func (tx Tx) SendOnce(ctx context.Context, cause string, m message.Message) (sent bool, err error) {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s/%s/%s", cause, m.Type, m.Order.ID))
	id := outbox.ID(sum[:16])
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80 // UUID version 8, so that nobody reads a time from it
	seen, err := tx.Service.inbox.Seen(ctx, tx, "sent", id.String())
	if seen || err != nil {
		return false, err
	}
	return true, tx.write(ctx, id, m)
}

// SendEvery sets a timer that sends a message after each period.
func (tx Tx) SendEvery(ctx context.Context, timer string, period time.Duration, m message.Message) error {
	event, err := tx.event(m)
	if err != nil {
		return err
	}
	return tx.Service.Sagas.Schedule(ctx, tx, saga.Timer{Name: timer, Every: period, Event: event})
}

func (tx Tx) write(ctx context.Context, id outbox.ID, m message.Message) error {
	event, err := tx.event(m)
	if err != nil {
		return err
	}
	event.ID = id
	return tx.Service.Outbox.Write(ctx, tx, event)
}

func (tx Tx) event(m message.Message) (outbox.Event, error) {
	payload, err := json.Marshal(m)
	if err != nil {
		return outbox.Event{}, fmt.Errorf("encode %s: %w", m.Type, err)
	}
	return outbox.Event{AggregateType: tx.Service.Name, AggregateID: cmp.Or(m.Order.ID, m.User.ID), Type: string(m.Type), Payload: payload}, nil
}
