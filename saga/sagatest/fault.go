package sagatest

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/inbox"
)

// Fault is what goes wrong in one turn. A turn delivers one message, or moves the clock to the next time limit. A fault of a message does not
// affect the latter.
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

// The faults that last for several turns. They may leave a saga stuck.
const (
	// Outage keeps this message, and all later ones of its topic, waiting for three time limits. Then they arrive in order.
	Outage Fault = "outage"

	// LoseCommits makes the standby of each coordinator fall behind. It takes over at a Failover, or else instead of the commit that would end
	// a saga. The sagas then return to this turn, but the messages that they have sent since then stay sent.
	LoseCommits Fault = "lose commits"
	Failover    Fault = "failover"

	// LateAnswer holds back [Scenario.Answer] from this turn on, until all else is over.
	LateAnswer Fault = "late answer"
)

func briefFaults() []Fault {
	return []Fault{Drop, Repeat, Swap, Delay, CrashBeforeCommit, CrashAfterCommit}
}

// Plan has the faults of a run by their turn. The first turn is 0.
type Plan map[int]Fault

var errCrash = errors.New("sagatest: the service has crashed")

type crashingDB struct {
	inbox.Beginner
	network *Network
	service int // its index
}

func (db crashingDB) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	tx, err := db.Beginner.BeginTx(ctx, options)
	if err != nil {
		return nil, err
	}
	return crashingTx{tx, db}, nil
}

type crashingTx struct {
	pgx.Tx
	db crashingDB
}

func (tx crashingTx) Commit(ctx context.Context) error {
	switch tx.db.network.crash {
	case CrashBeforeCommit:
		return errors.Join(errCrash, tx.Rollback(ctx))
	case CrashAfterCommit:
		return errors.Join(errCrash, tx.commit(ctx))
	}
	return tx.commit(ctx)
}

func (tx crashingTx) commit(ctx context.Context) error {
	if s := tx.db.network.standby; s != nil {
		return s.commit(ctx, tx.Tx, tx.db.service)
	}
	return tx.Tx.Commit(ctx)
}

func (p Plan) mayLeaveStuck() bool {
	for _, fault := range p {
		if fault == Outage || fault == LoseCommits || fault == LateAnswer {
			return true
		}
	}
	return false
}
