package admin

import (
	"slices"
	"sync"
)

// histories has a history for each database. A reload may add and remove databases at any time.
type histories struct{ byName sync.Map }

func (h *histories) of(database string) *history {
	found, _ := h.byName.LoadOrStore(database, new(history))
	return found.(*history)
}

// keep forgets the databases that have no status.
func (h *histories) keep(all []view) {
	for name := range h.byName.Range {
		if !slices.ContainsFunc(all, func(s view) bool { return s.Database == name }) {
			h.byName.Delete(name)
		}
	}
}
