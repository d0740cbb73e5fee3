// Package replication talks to a Postgres walsender: it opens a logical
// replication slot, reads its stream, and confirms LSNs. It knows LSNs, slots
// and publications, and nothing of outboxes or Kafka.
//
// Only Inflight decides which LSN may be confirmed, and only Feedback sends that LSN to the server.
package replication
