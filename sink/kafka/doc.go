// Package kafka publishes events to Kafka with acks=all, either at least once or in Kafka transactions. It also detects when the brokers
// have lost acknowledged events.
//
// The traps of the client, kgo:
//   - Its cache misses a new topic, and its auto-creation silently brings a deleted one back. So Sink.ensureTopic sends requests of its own.
//   - Many small requests overload a busy machine, and kgo's limit has no effect on an idempotent producer. So when walferry has caught up, one
//     request is in flight at a time: see Sink.FlushLinger.
//   - It builds each request in one piece, which would double the memory. See requestShare.
//   - Close does not wait for promises, which could run after the caller has closed what they write to. So Flush follows it.
//   - If a record of a transaction fails, it commits the others. So commit only after Sink.Settle.
//   - It rejects a record during a commit, with an error that looks like the event's. So Sink.Cut holds events back.
//   - A second client would need a second InitProducerID, which could fence a successor. So events and checkpoints share one: see Sink.Use.
package kafka
