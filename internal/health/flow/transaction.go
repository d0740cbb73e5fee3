package flow

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/replication"
)

// Transaction is an open transaction that has written. Every slot of the server keeps all WAL since its beginning.
type Transaction struct {
	XID         string  `json:"xid"`
	PID         int     `json:"pid,omitempty"` // 0 if it is prepared
	Application string  `json:"application,omitempty"`
	GID         string  `json:"gid,omitempty"` // its name, if it is prepared
	Database    string  `json:"database"`
	Seconds     float64 `json:"age_seconds"`
	// Grant, if not "", is the statement that lets the role see the age. Seconds is then for how long the transaction has been watched.
	Grant string `json:"grant,omitempty"`
}

// OpenTransactions returns the oldest transactions that have written, oldest first.
func OpenTransactions(ctx context.Context, conn *pgx.Conn, limit int) ([]Transaction, error) {
	rows, _ := conn.Query(ctx, `/* walferry:transactions */ select x::text, pid, application, gid, coalesce(database::text, ''),
		coalesce(extract(epoch from now() - began), 0)::float8,
		case when began is null then format('GRANT pg_read_all_stats TO %I', current_user) else '' end
		from (select backend_xid, pid, coalesce(application_name, ''), '', datname, xact_start from pg_catalog.pg_stat_activity
				where backend_xid is not null and pid <> pg_backend_pid()
			union all select transaction, 0, '', gid, database, prepared from pg_catalog.pg_prepared_xacts) as open(x, pid, application, gid, database, began)
		order by age(x) desc limit $1`, limit) // CollectRows returns the query's error
	open, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Transaction])
	if err != nil {
		return nil, fmt.Errorf("read the open transactions: %w", err)
	}
	return open, nil
}

const (
	// A transaction holds a slot back if it is older than oldAfter, and the slot keeps a segment of WAL that is confirmed.
	oldAfter = 30 * time.Second
	// hiddenAfter is for how long a transaction of unknown age must be seen before it is named.
	hiddenAfter = 10 * time.Second
)

// keepsConfirmed reports whether a slot keeps much WAL that its reader does not need.
func keepsConfirmed(slot *replication.Slot) bool {
	return slot.RestartLag()-slot.ConfirmedLag() >= segment
}

// mayConfirmRarely reports whether rare confirmations may explain that WAL. It then does not show that a transaction of unknown age is old.
func mayConfirmRarely(slot *replication.Slot) bool {
	return slot.Standbys == replication.Wildcard && slot.Position() > slot.ConfirmedFlush && !slot.KeepsMuch()
}

// HeldBackBy returns the transaction that holds a slot back, or nil. If its age is hidden, the oldest is taken to be old.
func HeldBackBy(ctx context.Context, conn *pgx.Conn, slot *replication.Slot) (*Transaction, error) {
	if !keepsConfirmed(slot) {
		return nil, nil
	}
	open, err := OpenTransactions(ctx, conn, 1)
	if len(open) == 0 || !open[0].MayBeOld() {
		return nil, err
	}
	if open[0].Grant != "" && mayConfirmRarely(slot) {
		return nil, nil
	}
	return &open[0], nil
}

// MayBeOld reports whether t is older than ordinary transactions are, or of unknown age.
func (t *Transaction) MayBeOld() bool { return t.Grant != "" || t.Seconds >= oldAfter.Seconds() }

// suspectsTransaction reports whether it is worth a query to look for one.
func suspectsTransaction(samples []Sample) bool {
	last := &samples[len(samples)-1]
	if !keepsConfirmed(&last.Slot) {
		return false
	}
	for _, s := range samples {
		if s.Slot.RestartLSN == last.Slot.RestartLSN && last.At.Sub(s.At) >= oldAfter {
			return true
		}
	}
	return RoomOf(&last.Slot).Tight()
}

func heldBackBy(samples []Sample) *Transaction {
	last := &samples[len(samples)-1]
	if last.Oldest == nil || !keepsConfirmed(&last.Slot) || !last.Oldest.MayBeOld() {
		return nil
	}
	least := hiddenAfter
	if mayConfirmRarely(&last.Slot) {
		least = oldAfter
	}
	if last.Oldest.Grant != "" && last.Oldest.Seconds < least.Seconds() {
		return nil
	}
	return last.Oldest
}

func (t *Transaction) String() string {
	who := fmt.Sprintf("the transaction of pid %d (application %q, database %q)", t.PID, t.Application, t.Database)
	if t.PID == 0 {
		who = fmt.Sprintf("the prepared transaction %q (database %q)", t.GID, t.Database)
	}
	switch {
	case t.Grant == "":
		return who + ", open for " + rough(t.Seconds)
	case t.Seconds > 0:
		who += ", open for at least " + rough(t.Seconds)
	}
	return who + "; its age shows after `" + quote.SQL(t.Grant) + "`"
}

// End returns the statement that rolls t back.
func (t *Transaction) End() string {
	if t.PID == 0 {
		return quote.SQL("ROLLBACK PREPARED " + pg.QuoteLiteral(t.GID))
	}
	return fmt.Sprintf("SELECT pg_catalog.pg_terminate_backend(%d)", t.PID)
}

// Cure returns how to end t.
func (t *Transaction) Cure() string {
	if t.PID == 0 {
		return "ask its transaction manager for the decision, and type `" + t.End() + "` or the same with COMMIT, in its database"
	}
	return "let it end, or roll it back with `" + t.End() + "`"
}
