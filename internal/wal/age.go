package wal

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/replication"
)

// ErrUnchecked is wrapped by an error of CheckSlotAge that says nothing about the slot.
var ErrUnchecked = errors.New("it is not known whether the slot is older than its publication")

// IsOlderSlot reports whether a session has ended at a change from before its publication existed.
func IsOlderSlot(err error) bool {
	return errors.Is(err, hint.ErrOlderSlot) || match.SQLState(pgerrcode.UndefinedObject)(err)
}

// doubtSQL asks whether a slot that nobody reads may need a catalog from before the publication. The catalog cannot tell more: ALTER PUBLICATION renews
// xmin, and the catalog_xmin of a new slot is as old as that of any other slot.
const doubtSQL = `/* walferry:doubt */ select exists(select from pg_catalog.pg_replication_slots, pg_catalog.pg_publication p
	where slot_name = $1 and not active and pubname = $2 and age(p.xmin) between 0 and age(catalog_xmin))`

// CheckSlotAge fails if the slot has a change from before its publication existed, at which every reader would stop. In doubt it decodes a temporary copy
// of the slot. If patient is true, it first waits for the open transactions, which may have such a change.
//
// The catalog cannot tell: ALTER PUBLICATION renews xmin, and a new slot takes its catalog_xmin from other slots. Reading the slot itself would make
// it count as read.
func CheckSlotAge(ctx context.Context, db database.DB, patient bool) error {
	cfg, err := db.PG.Target(ctx)
	if err != nil {
		return err
	}
	p := &probe{slot: db.Database.Slot, publication: db.Database.Publication}
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		p.older = p.older || n.Code == pgerrcode.ObjectNotInPrerequisiteState && n.File == "pgoutput.c"
	} // Postgres 18 only warns
	if p.conn, err = cfg.ConnectToRead(ctx, nil); err != nil {
		return err
	}
	defer func() { _ = p.conn.Close(context.WithoutCancel(ctx)) }() // nothing was written
	var doubt bool
	err = p.conn.QueryRow(ctx, doubtSQL, p.slot, p.publication).Scan(&doubt)
	if doubt && patient {
		if err := p.awaitTransactions(ctx); err != nil {
			return err
		}
	}
	if doubt {
		err = p.decode(ctx)
	}
	refused, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case p.older, ok && refused.Code == pgerrcode.UndefinedObject && refused.Routine != "copy_replication_slot":
		return hint.OlderSlot("slot %q cannot be read: it has changes from before publication %q was created", p.slot, p.publication)
	case ok:
		return fmt.Errorf("%w: %w", ErrUnchecked, replication.Redact(refused))
	case err != nil:
		return fmt.Errorf("%w: %w", ErrUnchecked, err)
	}
	return nil
}

// probe is one call of CheckSlotAge.
type probe struct {
	conn              *pgx.Conn
	slot, publication string
	older             bool // the server has warned that it skips the publication
}

// awaitTransactions waits for the transactions that have written to this database, and are open now.
func (p *probe) awaitTransactions(ctx context.Context) error {
	var open []string
	for {
		err := p.conn.QueryRow(ctx, `/* walferry:open */ select array_agg(x::text) from (
			select backend_xid from pg_catalog.pg_stat_activity where datname = current_database() and backend_type <> 'autovacuum worker' is not false
			union all select transaction from pg_catalog.pg_prepared_xacts where database = current_database()) as open(x)
			where x is not null and coalesce(x::text = any($1::text[]), true)`, open).Scan(&open)
		if ctx.Err() != nil {
			return replication.OpenTransactionsError("slot %q was not checked in time: that waits for transactions that may be older than the publication", p.slot)
		}
		if err != nil || len(open) == 0 {
			return err
		}
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// decode reads a copy of the slot up to the present end of WAL, or until the doubt is gone. It does so in parts, because Postgres stores each result.
func (p *probe) decode(ctx context.Context) error {
	const part = 100_000 // messages
	name, end := "walferry_check_"+strings.ToLower(rand.Text()), ""
	err := p.conn.QueryRow(ctx, `/* walferry:copy */ select pg_current_wal_flush_lsn()::text from pg_copy_logical_replication_slot($1, $2, true)`, p.slot, name).Scan(&end)
	if err != nil {
		return err
	}
	// After an error Postgres has dropped the copy. Otherwise it would do so only some time after Close, when the next step may need the room.
	defer func() {
		_, _ = p.conn.Exec(ctx, `/* walferry:drop */ select pg_drop_replication_slot(slot_name) from pg_catalog.pg_replication_slots where slot_name = $1`, name)
	}()
	for more := true; more; {
		err := p.conn.QueryRow(ctx, `/* walferry:decode */ select count(*) >= $4 and exists(select from pg_catalog.pg_publication p, pg_catalog.pg_replication_slots
				where slot_name = $1 and pubname = $3 and age(p.xmin) <= age(catalog_xmin))
			from pg_logical_slot_get_binary_changes($1, $2::pg_lsn, $4::int, 'proto_version', '1', 'publication_names', quote_ident($3))`,
			name, end, p.publication, part).Scan(&more)
		if err != nil || p.older {
			return err
		}
	}
	return nil
}
