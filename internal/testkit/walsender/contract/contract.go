// Package contract has what walferry relies on in a walsender, as tests. The same cases run on the scripted walsender and on real servers.
// So what is proven with the scripted one holds for Postgres.
package contract

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/event"
)

// Slot is the name of the slot that cases read from, and of the publication.
const Slot = "ferry"

// Server is a server with an empty table outbox (id text, filler text), a publication of it, and a new slot.
type Server interface {
	// Connect opens a replication connection.
	Connect(t *testing.T) (*pgconn.PgConn, error)
	// Commit runs transactions side by side. They commit in this order, whatever the order of their writes is.
	Commit(t *testing.T, txs ...Tx)
	// AddColumn adds a column to the outbox.
	AddColumn(t *testing.T)
	// Confirmed returns the slot's confirmed_flush_lsn.
	Confirmed(t *testing.T) event.LSN
	// Holder returns the PID of the walsender that holds the slot, or 0.
	Holder(t *testing.T) uint32
	// Advance is pg_replication_slot_advance.
	Advance(t *testing.T, to event.LSN) error
	// Terminate is pg_terminate_backend.
	Terminate(t *testing.T, pid uint32)

	// Shutdown begins a fast shutdown, and returns when new sessions are refused.
	Shutdown(t *testing.T)
	// Crash ends the server at once.
	Crash(t *testing.T)
	// Start starts the server again as soon as it is down.
	Start(t *testing.T)
}

// Tx is a transaction.
type Tx []Change

// Change is a change of a transaction.
type Change struct {
	Kind Kind
	Text string // id of the row, content of the message
	Size int    // bytes of the row's filler
	Do   func() // of Meanwhile
}

// Kind says what a Change is.
type Kind int

// Kinds of changes.
const (
	Row       Kind = iota // of the outbox
	Message               // pg_logical_emit_message(true, Slot, …)
	AtOnce                // pg_logical_emit_message(false, Slot, …), in a transaction of its own that is rolled back, with a row
	Other                 // some 100 KB of WAL that the publication does not have
	Meanwhile             // calls Do while the transaction is open
)

func row(id string) Change { return Change{Text: id} }

const senderTimeout = 2 * time.Second

// Cases are the tests. Each wants a Server of its own.
var Cases = []struct {
	Name          string
	SenderTimeout time.Duration // wal_sender_timeout of each connection; 0: none
	Test          func(t *testing.T, s Server)
}{
	{"Order", 0, testOrder},
	{"Messages", 0, testMessages},
	{"Relation", 0, testRelation},
	{"Start", 0, testStart},
	{"Confirm", 0, testConfirm},
	{"ConfirmedStays", 0, testConfirmedStays},
	{"Advance", 0, testAdvance},
	{"OpenTransaction", 0, testOpenTransaction},
	{"LargeTransaction", 0, testLargeTransaction},
	{"Keepalives", 0, testKeepalives},
	{"SenderTimeout", senderTimeout, testSenderTimeout},
	{"Held", 0, testHeld},
	{"Refused", 0, testRefused},
	{"CopyDone", 0, testCopyDone},
	{"Terminate", 0, testTerminate},
	{"Shutdown", 0, testShutdown},
	{"Crash", 0, testCrash},
}
