package poll

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/replication"
)

// ErrLocked means that a table cannot be read, because another transaction has locked it.
var ErrLocked = errors.New("a polled table is locked")

// explainRead is explain, but names who holds a lock that the read has waited for in vain.
func (t *Table) explainRead(ctx context.Context, conn *pgx.Conn, err error) error {
	if !isLocked(err) {
		return t.explain(conn, err)
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return &hint.Error{Err: ErrLocked, Reason: replication.LockedError(ctx, conn, t.SQLName()).Error(), Hint: "wait for the end of its transaction, or end it"}
}
