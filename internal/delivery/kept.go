package delivery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
)

// KeptRow is the row of a dead letter that does not hold its event. The row is the only copy of the event.
type KeptRow struct {
	snapshot *table.Snapshot
	query    table.Query
	maxBytes int // 0 if a row of any size can be published, as a claim check
}

// NoRowError says why no row can be read for such a dead letter.
type NoRowError struct{ Reason string }

func (e *NoRowError) Error() string { return e.Reason }

// OpenKeptRow finds the one row with an id in the outbox table that has the name where. It reads none of its values.
// The error is a *NoRowError if there is no such row, or if the role may not look.
func OpenKeptRow(ctx context.Context, db database.DB, where, id string) (*KeptRow, error) {
	snapshot, resolved, err := db.OpenTables(ctx)
	if err != nil {
		return nil, err
	}
	k := &KeptRow{snapshot: snapshot, maxBytes: database.MaxLetter(db.Settings)}
	if err := k.find(ctx, resolved.Queries(), where, id); err != nil {
		k.Close(ctx)
		return nil, unlessForbidden(err)
	}
	if db.Database.Outbox[k.query.Source].OnPoisonKind[string(route.TooLarge)] == config.ClaimCheck {
		k.maxBytes = 0
	}
	return k, nil
}

func (k *KeptRow) find(ctx context.Context, queries []table.Query, where, id string) error {
	i := slices.IndexFunc(queries, func(q table.Query) bool { return q.Table.Schema+"."+q.Table.Name == where })
	if i < 0 {
		return &NoRowError{Reason: where + " is no outbox table"}
	}
	query, possible, err := k.snapshot.WithID(ctx, queries[i], id)
	var rows int64
	if err == nil && possible {
		rows, err = k.snapshot.CountUpTo(ctx, query, 2)
	}
	switch {
	case err != nil:
		return err
	case rows == 0:
		return &NoRowError{Reason: "no row of " + where + " has its id"}
	case rows > 1:
		return &NoRowError{Reason: "several rows of " + where + " have its id"}
	}
	k.query = query
	return nil
}

// Read calls visit with the row, which may be abridged. The error is a *NoRowError if the row is too large, or cannot
// be read.
func (k *KeptRow) Read(ctx context.Context, visit func(*table.Row)) error {
	query := k.query
	query.MaxBytes = k.maxBytes
	var missed error = &NoRowError{Reason: fmt.Sprintf("its row is larger than sink.max_buffered (%s): make the row smaller, or raise the limit",
		humanize.IBytes(uint64(k.maxBytes)))}
	query.Broken = func(e *table.RowError) error {
		missed = &NoRowError{Reason: "its row is no event: " + e.Why()}
		return nil
	}
	err := k.snapshot.Read(ctx, query, func(row *table.Row) error {
		missed = nil
		visit(row)
		return nil
	})
	if err != nil {
		return unlessForbidden(err)
	}
	return missed
}

// Close ends the connection.
func (k *KeptRow) Close(ctx context.Context) { k.snapshot.Close(ctx) }

func unlessForbidden(err error) error {
	if errors.Is(err, table.ErrForbidden) {
		return &NoRowError{Reason: err.Error()}
	}
	return err
}
