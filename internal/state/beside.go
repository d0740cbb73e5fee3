package state

import (
	"context"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/sink"
)

// AddBeside is LetterWriter.Add for a place that is not written through the sink. store stores the letter.
//
// done must not run at the same time as the callback of an event.
// If the sink cannot ensure that, it is flushed first.
func AddBeside(ctx context.Context, beside sink.Sink, store func() error, done func(error)) error {
	serializer, canSerialize := beside.(broker.Serializer)
	err := beside.Failed()
	if !canSerialize {
		err = beside.Flush(ctx)
	}
	if err == nil {
		err = store()
	}
	switch {
	case err != nil:
		return err
	case canSerialize:
		serializer.BetweenCallbacks(func() { done(nil) })
	default:
		done(nil)
	}
	return nil
}
