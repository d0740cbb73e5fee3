package main

import (
	"context"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/testkit/demo"
)

const (
	savedName    = "start"
	replayPrefix = "replay."
)

// savePosition does what `walferry checkpoint save` does.
func (r *run) savePosition(ctx context.Context, db database.DB) error {
	saved, err := replay.Save(ctx, db, savedName, false)
	if err == nil {
		r.screen.say("bridge    saved position %s as %s", saved.Pos, savedName)
	}
	return err
}

// replay publishes the events again, and compares what arrives with what was committed. It reads the WAL from the saved position, or with
// polling the table.
func (r *run) replay(ctx context.Context, db database.DB) error {
	topic := replayPrefix + r.topic()
	if err := r.bindQueue(ctx, topic); err != nil {
		return err
	}
	options := replay.Options{DB: db, Target: replay.Target{Prefix: replayPrefix}, Say: func(string) {}}
	if r.polls() {
		if _, err := replay.FromTable(ctx, options); err != nil {
			return err
		}
		r.screen.say("replay    from the table to topic %s", topic)
	} else {
		options.Request.FromName = savedName
		report, err := replay.Run(ctx, options)
		if err != nil {
			return err
		}
		r.screen.say("replay    from the saved position %s (%s) to topic %s", savedName, report.Range.From, topic)
	}
	consumer, err := r.consumer(ctx, topic)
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
	r.report(proof)
	if !proof.Holds() {
		return errNotProved
	}
	return nil
}
