package main

import (
	"context"

	"github.com/walferry/walferry/internal/demo"
	"github.com/walferry/walferry/internal/ops/replay"
	"github.com/walferry/walferry/internal/wiring"
)

const (
	savedName    = "start"
	replayPrefix = "replay."
)

// savePosition does what `walferry checkpoint save` does.
func (r *run) savePosition(ctx context.Context, o wiring.Options) error {
	saved, err := replay.Save(ctx, o, savedName, false)
	if err == nil {
		r.screen.say("bridge    saved position %s as %s", saved.Pos, savedName)
	}
	return err
}

// replay publishes the events since the saved position again, and compares what arrives with what was committed.
func (r *run) replay(ctx context.Context, o wiring.Options) error {
	report, err := replay.Run(ctx, replay.Options{
		Options: o, Request: replay.Request{FromName: savedName}, Target: replay.Target{Prefix: replayPrefix}, Say: func(string) {},
	})
	if err != nil {
		return err
	}
	r.screen.say("replay    from the saved position %s (%s) to topic %s", savedName, report.Range.From, replayPrefix+r.topic())
	consumer, err := demo.NewConsumer(r.brokers, replayPrefix+r.topic())
	if err != nil {
		return err
	}
	defer consumer.Close()
	ctx, cancel := context.WithTimeout(ctx, stallLimit)
	defer cancel()
	var again []demo.Event
	if err := consumer.ReadToEnd(ctx, func(a demo.Arrival) { again = append(again, a.Event) }); err != nil {
		return err
	}
	proof := r.ledger.Check(again)
	r.screen.say("replay    %s", proof)
	if r.report(proof); !proof.Holds() {
		return errNotProved
	}
	return nil
}
