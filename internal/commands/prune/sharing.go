package prune

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/delivery/readers"
)

// errWithdrawn rolls back a removal that rests on a release which no longer holds.
var errWithdrawn = errors.New("another reader has withdrawn its release")

// sharing is what a removal must know of the other readers of a table, and what it must tell them.
type sharing struct {
	// entries has the releases of the other readers, as they were last read. A row stays unless all entries release it.
	entries []readers.Entry

	// list has the readers of all tables. own writes to it, with walferry's role.
	list *readers.List
	own  *pgx.Conn

	// table and systemID select the entries from the list.
	table    string
	systemID string
}

func newSharing(list *readers.List, own *pgx.Conn, table, systemID string) sharing {
	return sharing{entries: list.Others(table, systemID), list: list, own: own, table: table, systemID: systemID}
}

// announce tells the other readers of a removal before it happens, so that a poller does not take it for a loss.
func (s *sharing) announce(ctx context.Context, r readers.Removed) error {
	err := s.list.Announce(ctx, s.own, s.table, r)
	if readers.LacksRight(err) {
		return nil // without that right, pollers warn of the deletion
	}
	return err
}

// checkReleases is the last statement of a transaction that removes rows. It renews the entries, and returns
// errWithdrawn unless the earlier ones still hold.
func (s *sharing) checkReleases(ctx context.Context, tx pgx.Tx) error {
	now, err := s.list.OthersNow(ctx, tx.Conn(), s.table, s.systemID)
	if err != nil {
		return err
	}
	withdrawn := readers.Withdrawn(s.entries, now)
	s.entries = now
	if withdrawn {
		return errWithdrawn
	}
	return nil
}
