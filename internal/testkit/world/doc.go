// Package world is a harness for tests on real servers: a database with an outbox, a slot and topics of its own, and a bridge that runs in the
// test's process or as the binary. Package site is for tests that need only the binary.
//
// A World has the configuration, writes events and runs bridges. The rest is grouped by subject: [World.Postgres], [World.Kafka] and [World.Commands].
//
// The servers are Postgres 14 to 19 and Apache Kafka, fetched by `make servers`, or those that WALFERRY_TEST_POSTGRES (DSNs, separated by
// commas) and WALFERRY_TEST_KAFKA (brokers) name. Each starts when the first test needs it. A missing server is a failure.
//
// A package of such tests calls Main from its TestMain. Its tests share one Kafka, and each reserves a Postgres while it runs.
// So most of them can call [Parallel]. A helper belongs here once two folders need it.
package world
