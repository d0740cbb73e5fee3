package halt

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/sink"
)

// TransactionError reports a transaction with a change that Postgres cannot send. The stream ends at that change, so the rest of the transaction
// never arrives.
type TransactionError struct {
	decode.Transaction // Transaction.Next is the position of the change that Postgres cannot send
	Err                error
}

func (e *TransactionError) Error() string {
	return fmt.Sprintf("transaction %d cannot be published from event %s on: %v", e.XID, e.Next, e.Err)
}

func (e *TransactionError) Unwrap() error { return e.Err }

// NoteOf returns the note about the unpublishable event that caused err. where names the source with an index.
func NoteOf(db *database.DB, where func(source int) string, err error) *PoisonNote {
	n := &PoisonNote{Time: time.Now().UTC()}
	if e, ok := errors.AsType[*TransactionError](err); ok {
		n.at = e.Next
		n.XID = e.XID
		n.Where = fmt.Sprintf("transaction %d, committed %s", e.XID, e.Committed.UTC().Format(time.RFC3339))
		n.Reason = e.Err.Error()
	} else if e, ok := errors.AsType[*decode.ContractError](err); ok {
		n.at = e.Position
		n.source = e.Source
		n.ID = e.ID
		n.Where = e.Where
		n.Reason = e.Why()
	} else if e, ok := errors.AsType[sink.EventError](err); ok {
		ev := e.Event()
		n.at = ev.Position
		n.source = ev.Source
		n.ID = ev.ID
		n.Where = cmp.Or(ev.Table, where(ev.Source))
		n.Reason = e.Why()
	}
	n.Position = n.at.String()
	n.Column = publish.ColumnOf(err)
	n.kind = publish.KindOf(db, err)
	n.WithoutPayload = match.Of[*publish.UnsavedError](err)
	return n
}

// Naming adds the table and the column of n to the error that it is about. The id is left out, because it is user data and the error is logged.
func Naming(n *PoisonNote, err error) error {
	if n == nil || n.XID != 0 || n.Where == "" {
		return err
	}
	return fmt.Errorf("%w (in %s%s)", err, n.Where, table.Naming("", n.Column))
}

// Cause is what a PoisonNote knows besides its stored fields.
type Cause struct {
	At     event.Position
	Source int        // as decode.Event.Source
	Kind   route.Kind // empty unless the event itself is at fault
}

// CauseOf returns the cause of n. Of a note that was read from the store, only the position is known.
func CauseOf(n *PoisonNote) Cause { return Cause{At: n.at, Source: n.source, Kind: n.kind} }

// Moved reports whether the dead letter of the event at a position was stored together with its decision.
func Moved(p *Poisoned, at *event.Position) bool { return p.moved != nil && p.moved[*at] }
