package table

import (
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

// Row is an outbox row, read as an event. The Row and the bytes of its Event are valid only until the callback of
// Snapshot.Read returns.
type Row struct {
	Event    decode.Event // Event.Position is zero, because the row was not read from the WAL
	XID      uint64       // the row's xmin, extended to 64 bits with its epoch
	TableOID uint32       // OID of the table or partition that stores the row
	CTID     string       // the row's physical location in its table or partition
	Tuple    uint64       // CTID as one number
	// Class is the first character of the value of Query.Class, such as ClassPending. It is 0 if the query has none.
	Class byte
	// Unsent is true if Postgres cannot send the row to walferry, for example because of its encoding. Event then has
	// no values. The field says nothing about delivery, unlike the unsent rows of an audit.
	Unsent bool
	// Abridged is true if Event has only the beginning of its long values: see Query.Large.
	Abridged bool

	rank Rank
	name string // the result of Table, if it is known
}

// Table returns schema.table.
func (r *Row) Table() string {
	if r.name != "" {
		return r.name
	}
	return r.Event.Layout.Schema + "." + r.Event.Layout.Table
}

// HasUUID reports whether the row's id is a UUID, also as text. Other ids may be counted, so that another table or producer has them too.
func (r *Row) HasUUID() bool {
	return r.Event.Layout.Types[decode.RoleID].OID == pgtype.UUIDOID || uuid.Match(r.Event.ID)
}

// RowError reports an outbox row that cannot become an event. Its message contains names, the row's location and its
// id, but no other value.
type RowError struct {
	Table    string // schema.table
	TableOID uint32 // OID of the table or partition that stores the row
	CTID     string // the row's physical location in its table or partition
	Column   string // the column that caused the error; may be empty
	Reason   string
	ID       string     // the event ID, or empty if it cannot be read
	Kind     route.Kind // empty if Postgres cannot send the row, so that no dead letter can be made of it

	blamed string // like Column, but no part of Why, which is stored
}

func (e *RowError) Error() string {
	where := e.Table
	if e.Column != "" {
		where += "." + e.Column
	}
	return fmt.Sprintf("the row of %s with tableoid %d and ctid '%s' breaks the outbox contract: %s: %s%s",
		e.Table, e.TableOID, e.CTID, where, e.Reason, Naming(e.ID, e.blamed))
}

// Why returns column and reason, without the row's place.
func (e *RowError) Why() string { return strings.TrimSpace(e.Column + " " + e.Reason) }

// Naming returns an id and a column as the end of a list. It leaves out what is empty.
func Naming(id, column string) (text string) {
	if id != "" {
		text = fmt.Sprintf("; id %.100q", id)
	}
	if column != "" {
		text += "; column " + column
	}
	return text
}

// Refuse returns a RowError which says why r cannot become an event.
func (r *Row) Refuse(column, reason string) *RowError {
	return &RowError{
		Table:    r.Table(),
		TableOID: r.TableOID,
		CTID:     r.CTID,
		Column:   column,
		Reason:   reason,
		ID:       string(r.Event.ID),
	}
}

// Poisoned is Refuse for an error of the router or of a sink.
func (r *Row) Poisoned(e *route.PoisonError) *RowError {
	broken := r.Refuse("", e.Why())
	broken.Kind = e.Kind
	broken.blamed = e.Column
	return broken
}

// eventError is an error of a sink that names its event.
type eventError interface {
	error
	Event() *route.EventRef
}

// Done returns the completion callback for publishing r. If publishing fails, the callback names the row at fault in
// the error and calls fail. The callback remains valid after r is reused.
func (r *Row) Done(fail func(error)) func(error) {
	t := r.Event.Layout
	oid := r.TableOID
	ctid := r.CTID
	return func(err error) {
		if e, ok := errors.AsType[eventError](err); ok && e.Event().Table != "" { // all rows in flight get the error of the one at fault
			fail(fmt.Errorf("the row of %s with id %.100q: %w", e.Event().Table, e.Event().ID, err))
		} else if err != nil {
			fail(fmt.Errorf("the row of %s.%s with tableoid %d and ctid '%s', or one that shares its batch: %w", t.Schema, t.Table, oid, ctid, err))
		}
	}
}

// noteOmitted tells a row how many bytes each of its configured columns has lost. They count towards the size of its
// record as in package decode.
func (r *Row) noteOmitted(omitted []int) {
	r.Abridged = true
	ev := &r.Event
	columns := ev.Layout.Columns
	for i, c := range columns {
		n := omitted[i]
		if i == decode.RolePayload {
			if ev.PayloadHex {
				n /= 2
			}
			ev.PayloadOmitted = n
		}
		onlyRoutes := (i == decode.RoleAggregateType || i == decode.RoleType) && c.Header == ""
		if !onlyRoutes {
			ev.Omitted += n
		}
	}
}
