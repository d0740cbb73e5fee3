// Package bridge publishes the events of a Postgres database to a sink. It runs one session of the database's source after another, decides
// whether to retry or stop after an error, and reports its state. Start with bridge.go; the sessions are in internal/wal and internal/poll.
package bridge
