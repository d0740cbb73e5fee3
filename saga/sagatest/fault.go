package sagatest

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/inbox"
)

// Fault is what goes wrong in one turn. A turn delivers one message, or moves the clock to the next time limit. Only a crash affects the latter.
type Fault string

// The faults. A crash hits the transactions of the engines, and its message is then delivered again.
const (
	Drop              Fault = "drop"
	Repeat            Fault = "repeat" // the message arrives twice in a row, and once more when all else is over
	Swap              Fault = "swap"   // it arrives after the next message, even if only a timeout causes that
	Delay             Fault = "delay"  // it arrives when all else is over
	CrashBeforeCommit Fault = "crash before commit"
	CrashAfterCommit  Fault = "crash after commit"
)

func allFaults() []Fault {
	return []Fault{Drop, Repeat, Swap, Delay, CrashBeforeCommit, CrashAfterCommit}
}

// Plan has the faults of a run by their turn. The first turn is 0.
type Plan map[int]Fault

var errCrash = errors.New("sagatest: the service has crashed")

type crashingDB struct {
	inbox.Beginner
	network *Network
}

func (db crashingDB) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	tx, err := db.Beginner.BeginTx(ctx, options)
	if err != nil {
		return nil, err
	}
	return crashingTx{tx, db.network.crash}, nil
}

type crashingTx struct {
	pgx.Tx
	fault Fault
}

func (tx crashingTx) Commit(ctx context.Context) error {
	switch tx.fault {
	case CrashBeforeCommit:
		return errors.Join(errCrash, tx.Rollback(ctx))
	case CrashAfterCommit:
		return errors.Join(errCrash, tx.Tx.Commit(ctx))
	}
	return tx.Tx.Commit(ctx)
}
