package publish

import (
	"errors"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/sink"
)

// KindOf returns what is wrong with the event that err is about. It is "" if the event itself is not at fault: a missing topic, right or column
// must not turn every event into a dead letter.
func KindOf(db *database.DB, err error) route.Kind {
	contract, broken := errors.AsType[*decode.ContractError](err)
	row, fromTable := errors.AsType[*table.RowError](err)
	poison, rejected := errors.AsType[*route.PoisonError](err)
	switch {
	case broken && contract.TooLarge:
		return route.TooLarge
	case broken && !contract.AllRows:
		return route.Invalid
	case fromTable:
		return row.Kind
	case rejected:
		return poison.Kind
	}
	if class, _, _ := db.Classify(err); class == sink.Poison {
		return route.Refused
	}
	return ""
}

// Diverts reports whether the configuration makes dead letters of a source's events with that kind of fault.
func Diverts(source *config.Routing, kind route.Kind) bool {
	return kind == state.KindParked || (kind != "" && source.Policy(kind) == config.DeadLetter)
}

// needsDecision reports whether an event halts the bridge in spite of on_poison. A row with its payload only in the former column shows that
// the services may not fill the new one, and their later rows would pass as tombstones.
func needsDecision(err error) bool {
	contract, broken := errors.AsType[*decode.ContractError](err)
	return broken && contract.InFormerColumn
}

// UnsavedError wraps the error of an event that no dead letter can hold.
type UnsavedError struct {
	error
	// Store is the error of the place of dead letters. If it is nil, the event is too large to be kept in memory.
	Store error
}

// Unstored returns the error of the event whose dead letter has failed with cause.
func Unstored(l *state.Letter, cause error) error {
	ref := route.EventRef{Position: l.Position, Table: l.Where, ID: l.ID}
	return &UnsavedError{error: &route.PoisonError{EventRef: ref, Kind: l.Kind, Reason: l.Reason, Column: l.Column}, Store: cause}
}

func (e *UnsavedError) Unwrap() error { return e.error }

// Why returns the reason why an event cannot be published, without naming the event.
func Why(err error) string {
	type reasoned interface {
		error
		Why() string
	}
	if e, ok := errors.AsType[reasoned](err); ok {
		return e.Why()
	}
	return err.Error()
}

// Late is how every command says that it has delivered events out of the order of their key.
const Late = "they may arrive after later events of their keys"

// ColumnOf returns the column that keeps an event from being published, or "" if err names none.
func ColumnOf(err error) string {
	if e, ok := errors.AsType[*decode.ContractError](err); ok {
		return e.Column
	}
	if e, ok := errors.AsType[*route.PoisonError](err); ok {
		return e.Column
	}
	return ""
}
