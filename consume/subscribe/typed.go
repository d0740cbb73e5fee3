package subscribe

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"reflect"

	"github.com/walferry/walferry/consume/event"
)

// JSON returns a handler that decodes the data of an event for handle. What cannot be decoded fails with a [Permanent] error.
func JSON[T any](handle func(ctx context.Context, e event.Event, data T) error) EventHandler {
	return Decode(func(e event.Event) (data T, err error) {
		err = e.JSON(&data)
		return data, Permanent(err)
	}, handle)
}

// Protobuf is [JSON] for Protobuf, with or without the ID of a schema registry. unmarshal is proto.Unmarshal, so that this package needs no
// library for it. Protobuf panics if unmarshal does not take a *T.
func Protobuf[T, Message any](unmarshal func([]byte, Message) error, handle func(ctx context.Context, e event.Event, data *T) error) EventHandler {
	if _, ok := any(new(T)).(Message); !ok {
		panic(fmt.Sprintf("consume: %T is no %v", new(T), reflect.TypeFor[Message]()))
	}
	return Decode(func(e event.Event) (*T, error) {
		data := new(T)
		_, encoded, err := e.Protobuf()
		if err == nil {
			err = unmarshal(encoded, any(data).(Message))
		}
		return data, Permanent(err)
	}, handle)
}

// Decode is [JSON] for any encoding, such as Avro. decode marks its errors itself, as [Permanent] or [Unavailable].
func Decode[T any](decode func(event.Event) (T, error), handle func(ctx context.Context, e event.Event, data T) error) EventHandler {
	return func(ctx context.Context, e event.Event) error {
		switch {
		case e.ClaimCheck != nil:
			return Permanent(event.ErrClaimCheck)
		case e.Tombstone:
			return Permanent(fmt.Errorf("%w: set Router.Tombstone to a handler without JSON, Protobuf or Decode", event.ErrTombstone))
		}
		decoded := func() (event.Event, T, error) {
			e := e
			e.Key, e.Data, e.Headers = bytes.Clone(e.Key), bytes.Clone(e.Data), maps.Clone(e.Headers)
			data, err := decode(e)
			return e, data, err
		}
		own, data, err := decoded()
		if err != nil {
			return err
		}
		return handle(context.WithValue(ctx, decoderKey{}, decoded), own, data)
	}
}

// Once is [WithInbox] for decoded data:
//
//	router.On("OrderPlaced", subscribe.JSON(subscribe.Once(events.For(pool, "billing"), bill)))
func Once[Tx, T any](
	once func(ctx context.Context, id string, fn func(Tx) error) (fresh bool, err error),
	handle func(ctx context.Context, tx Tx, e event.Event, data T) error,
) func(context.Context, event.Event, T) error {
	return func(ctx context.Context, e event.Event, data T) error {
		again, _ := ctx.Value(decoderKey{}).(func() (event.Event, T, error))
		called := false
		return inInbox(ctx, once, e.InboxKey(), func(ctx context.Context, tx Tx) (err error) {
			if called && again != nil { // after a deadlock the inbox starts again, and handle may have changed its arguments
				if e, data, err = again(); err != nil {
					return err
				}
			}
			called = true
			return handle(ctx, tx, e, data)
		})
	}
}

// decoderKey is the context key of a function that decodes the current event again.
type decoderKey struct{}
