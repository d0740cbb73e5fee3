// Package checkpointtopic keeps checkpoints in a compacted Kafka topic. One transactional ID per slot ensures a single writer.
//
// The traps of Kafka, and of its client kgo:
//   - All databases share one partition, and a read_committed consumer waits for any open transaction in it. So package compacted reads uncommitted, and
//     applies the markers itself. A marker ends all that its producer has open there, not only its last transaction.
//   - Brokers may leave a transaction open in a partition, and the producer's next marker ends it, whatever that says. See kafka20734.go.
//   - If a commit gets no answer, kgo repeats it without end, and refuses an abort. So a Store writes nothing after an error: the next one reads the result.
//   - kgo may abort the first transaction to a new topic, and report success. So Store.write calls AbortBufferedRecords before EndTransaction.
//   - While brokers refuse connections, kgo retries AddPartitionsToTxn without a pause and without end. So each Store.Write has a time limit.
package checkpointtopic
