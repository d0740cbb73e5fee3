package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// The headers that walferry adds. The last two are for brokers whose messages have no key, and no NULL.
const idHeader, positionHeader, keyHeader, tombstoneHeader = "id", "walferry-position", "walferry-key", "walferry-tombstone"

// Record is a message of any broker.
type Record struct {
	Place             string // its topic, and where it is stored
	Key, ID, Position string // polling finds no Position
	Value             []byte // nil: a tombstone
}

func (r Record) String() string {
	line := fmt.Sprintf("%s key=%s id=%s ", r.Place, r.Key, r.ID)
	if r.Position != "" {
		line += positionHeader + "=" + r.Position + " "
	}
	if r.Value == nil {
		return line + "(tombstone)"
	}
	return line + string(r.Value)
}

// Arrival is an event as a consumer sees it.
type Arrival struct {
	Event     Event
	WrittenAt time.Time // by the order service, shortly before it committed
	Record    Record
}

func (r Record) arrival() (Arrival, error) {
	var value payload
	if err := json.Unmarshal(r.Value, &value); err != nil {
		return Arrival{}, fmt.Errorf("consumer: %s: not an event of the order service: %w", r.Place, err)
	}
	if value.Order != r.Key {
		return Arrival{}, fmt.Errorf("consumer: %s: the record's key is not the order in its value", r.Place)
	}
	return Arrival{Event: Event{ID: r.ID, Order: value.Order, Version: value.Version}, WrittenAt: value.WrittenAt, Record: r}, nil
}

// A Reader reads the records of a broker from the first one on. The caller must Close it.
type Reader interface {
	// Read waits for the next records. It may return none.
	Read(ctx context.Context) ([]Record, error)
	// End returns a function that reports whether Read has returned all records that the broker has now.
	End(ctx context.Context) (reached func() bool, err error)
	Close()
}

// Consumer reads the events of the order service.
type Consumer struct{ Reader }

// Follow reads until ctx is done, and then returns nil.
func (c Consumer) Follow(ctx context.Context, each func(Arrival)) error {
	for {
		err := c.poll(ctx, each)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// ReadToEnd reads on until everything is read that the broker has now.
func (c Consumer) ReadToEnd(ctx context.Context, each func(Arrival)) error {
	reached, err := c.End(ctx)
	for err == nil && !reached() {
		err = c.poll(ctx, each)
	}
	return err
}

func (c Consumer) poll(ctx context.Context, each func(Arrival)) error {
	records, err := c.Read(ctx)
	for _, r := range records {
		if arrival, unread := r.arrival(); unread != nil {
			err = errors.Join(err, unread)
		} else {
			each(arrival)
		}
	}
	return err
}
