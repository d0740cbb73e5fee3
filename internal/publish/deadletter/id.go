package deadletter

import (
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// HasID reports whether l is the dead letter of an event with that id.
func HasID(l *state.Letter, id string) bool {
	if l.IDHash != "" {
		return l.IDHash == state.Hash([]byte(id))
	}
	return table.SameID(l.ID, id)
}
