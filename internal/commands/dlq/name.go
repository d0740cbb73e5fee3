package dlq

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/deadletter"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Name is how a person names an event: by its id, or else by its position.
type Name struct {
	ID       string
	Position event.Position
}

func (n Name) String() string {
	if n.ID != "" {
		return fmt.Sprintf("id %q", n.ID)
	}
	return "position " + n.Position.String()
}

func (n Name) isLetter(l *state.Letter) bool {
	if n.ID != "" {
		return deadletter.HasID(l, n.ID)
	}
	return l.Position == n.Position
}

// IsNote reports whether a note, which may be nil, is about the event.
func (n Name) IsNote(note *halt.PoisonNote) bool {
	switch {
	case note == nil:
		return false
	case n.ID != "":
		return table.SameID(note.ID, n.ID[:min(len(n.ID), halt.MaxID)])
	}
	return note.Position == n.Position.String()
}

// Halted returns the position of the event. An id must be that of the event before which the bridge has halted.
func (n Name) Halted(ctx context.Context, db database.DB) (event.Position, error) {
	if n.ID == "" {
		return n.Position, nil
	}
	p, err := halt.Read(ctx, db)
	if err != nil {
		return event.Position{}, err
	}
	if !n.IsNote(p.Note) {
		return event.Position{}, hint.Errorf("`walferry dlq show` names the event", "the bridge has not halted before an event with the %s", n)
	}
	return halt.CauseOf(p.Note).At, nil
}

// maxNamesakes limits the dead letters that are listed for one id.
const maxNamesakes = 20

// Positions returns the position of the dead letter for each name. An id must be that of exactly one which is not published. Discarded letters
// count too, so that a command which is repeated does not discard a namesake.
func Positions(ctx context.Context, db database.DB, names []Name) ([]string, error) {
	positions, found := make([]string, len(names)), make([][]string, len(names))
	if len(names) == 0 {
		return nil, nil
	}
	err := state.Select(ctx, db.Letters, state.UnpublishedLetters, func(l *state.Letter) error {
		for i, n := range names {
			if n.isLetter(l) && len(found[i]) < maxNamesakes {
				positions[i] = l.Position.String()
				found[i] = append(found[i], fmt.Sprintf("%s of %s (%s)", l.Position, l.Where, delivery.StateOf(l)))
			}
		}
		return nil
	})
	for i := 0; i < len(names) && err == nil; i++ {
		switch n := names[i]; {
		case n.ID == "":
			positions[i] = n.Position.String() // deadletter.CheckDiscard judges it
		case len(found[i]) == 0:
			err = hint.Errorf("`walferry dlq list` shows the ids. If the bridge has halted before the event, run `walferry dlq add` first",
				"nothing was retried or discarded: no open dead letter has the %s", n)
		case len(found[i]) > 1:
			err = hint.Errorf("name one by its position", "nothing was retried or discarded: several dead letters have the %s: %s", n, strings.Join(found[i], ", "))
		}
	}
	return positions, err
}

// Detail describes a dead letter of a bridge, without its key and payload.
type Detail struct {
	Position string    `json:"position"`
	State    string    `json:"state"`
	Where    string    `json:"where"`
	ID       string    `json:"id,omitempty"`
	Column   string    `json:"column,omitempty"`
	Reason   string    `json:"reason"`
	Time     time.Time `json:"time"`
}

var errEnough = errors.New("enough dead letters are read")

// Describe returns the first dead letters with a name, open or closed. If name is nil, it returns the first open ones.
func Describe(ctx context.Context, db database.DB, name *Name) (found []Detail, more bool, err error) {
	limit := maxNamesakes
	selected := state.AllLetters
	if name == nil {
		limit = 5
		selected = state.OpenLetters
	}
	err = state.Select(ctx, db.Letters, selected, func(l *state.Letter) error {
		switch {
		case l.Reason == "", name != nil && !name.isLetter(l):
			return nil
		case len(found) == limit:
			return errEnough
		}
		found = append(found, Detail{l.Position.String(), delivery.StateOf(l).String(), l.Where, l.ID, columnOf(ctx, db, l), l.Reason, l.Time.UTC()})
		return nil
	})
	if errors.Is(err, errEnough) {
		return found, true, nil
	}
	return found, false, err
}

// columnOf routes the event of l again, because the column is not stored. It returns "" unless that fails for the stored reason.
func columnOf(ctx context.Context, db database.DB, l *state.Letter) string {
	if l.Outcome != state.Open || l.Kind == state.KindParked {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // it may ask a schema registry
	defer cancel()
	router := route.New(db.RouteConfig())
	for ev, err := range delivery.NewOpener(db).Events(l) {
		if err == nil {
			err = router.Fill(ctx, &route.Message{}, ev)
		}
		if err != nil && strings.HasPrefix(halt.WithoutDetails(publish.Why(err)), halt.WithoutDetails(l.Reason)) { // polling has shorter reasons
			return publish.ColumnOf(err)
		}
	}
	return ""
}
