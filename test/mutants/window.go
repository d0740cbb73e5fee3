package main

// ofWindow are the bugs to plant in the window of JetStream and RabbitMQ.
var ofWindow = []mutant{
	{
		name:    "control-acks-held-event",
		repeats: "an event that is held back, to test whether it ends connections, counts as delivered",
		edits:   []edit{{"internal/publish/downstream/control.go", "context.Context, *decode.Event, time.Time, func(error)) error { ", "_ context.Context, _ *decode.Event, _ time.Time, done func(error)) error { done(nil); "}},
		checker: checker{"./test/sim", "TestWindow"},
		says:    "not in Kafka",
	},
	{
		name:    "control-overtakes-key",
		repeats: "an event is sent in place of a held one with the same key",
		edits:   []edit{{"internal/publish/downstream/control.go", "if c.keys[key] || ", "if "}},
		checker: checker{"./test/sim", "TestSuspects"},
		says:    "order:",
	},
	{
		name:    "window-acks-at-send",
		repeats: "an event counts as delivered when it is sent",
		edits:   []edit{{"sink/window/window.go", "\t\t\t\ts.Abort(err)\n\t\t\t}\n", "\t\t\t\ts.Abort(err)\n\t\t\t}\n\t\t\tm.done(nil)\n\t\t\tm.done = func(error) {}\n"}},
		checker: checker{"./sink/window", "TestEachEventEndsOnceAndSucceedsOnlyByItsAcknowledgement"},
		says:    "has ended with <nil>",
	},
	{
		name:    "window-abort-as-ack",
		repeats: "messages without an answer count as delivered when the connection breaks",
		edits:   []edit{{"sink/window/window.go", "\t\tm.done(err)\n\t}\n", "\t\tm.done(map[bool]error{false: err}[all])\n\t}\n"}},
		checker: checker{"./test/sim", "TestWindow"},
		says:    "not in Kafka",
	},
	{
		name:    "window-refusal-frees-key",
		repeats: "the next message of a key is sent while a refused one waits for its next attempt",
		edits: []edit{{
			"sink/window/window.go", "\t\ts.waits.refuse(&m.refused, why)\n",
			"\t\ts.waits.refuse(&m.refused, why)\n\t\tif m.next != nil {\n\t\t\ts.release(m.next)\n\t\t\tm.next = nil\n\t\t}\n",
		}},
		checker: checker{"./test/sim", "TestWindow"},
		says:    "order:",
	},
	{
		name:    "window-split-frees-batch",
		repeats: "the messages of a refused batch are sent side by side",
		edits:   []edit{{"sink/window/window.go", "batch[1:] {\n\t\ts.answered(m)\n", "batch[1:] {\n\t\ts.answered(m)\n\t\ts.release(m)\n"}},
		checker: checker{"./sink/window", "TestRefusedBatchGoesOneAtATime"},
		says:    "are unanswered",
	},
	{
		name:    "window-split-as-ack",
		repeats: "a batch that the broker has refused counts as delivered",
		edits: []edit{{
			"sink/window/window.go", "Split(batch []*Message[T]) {\n",
			"Split(batch []*Message[T]) {\n\tfor _, m := range batch {\n\t\ts.Ack(m, -1)\n\t}\n\tif batch != nil {\n\t\treturn\n\t}\n",
		}},
		checker: checker{"./sink/window", "TestRefusedBatchGoesOneAtATime"},
		says:    "are unanswered",
	},
	{
		name:    "window-waits-for-ever",
		repeats: "a lost answer holds its key up until the process is restarted",
		edits:   []edit{{"sink/window/window.go", "\ts.goroutines.Go(s.watch)\n", ""}},
		checker: checker{"./test/sim", "TestWindow"},
		says:    "liveness:",
	},
	{
		name:    "window-failure-not-kept",
		repeats: "later events of a key are sent after the broker has refused an earlier one",
		edits: []edit{
			{"sink/window/window.go", "s.failed = cmp.Or(s.failed, err)", "s.pass(m)\n\ts.open--"},
			{"sink/window/window.go", "\ts.fail(err, false)\n", "\tm.done(err)\n"},
		},
		checker: checker{"./sink/window", "TestEachEventEndsOnceAndSucceedsOnlyByItsAcknowledgement"},
		says:    "is sent after a failure",
	},
	{
		name:    "window-without-room",
		repeats: "the window holds any number of bytes",
		edits:   []edit{{"sink/window/window.go", "s.bytes+m.size > s.cfg.MaxBuffered || ", ""}},
		checker: checker{"./sink/window", "TestPublishWaitsForRoom"},
		says:    "the limit of bytes does not hold",
	},
}
