package state

import (
	"encoding/json"

	"github.com/walferry/walferry/internal/event"
)

// Repaired is the value of RepairedKey. A command has published rows that had committed before LSN, and that the slot may never have sent.
// So a replay from the WAL that starts earlier may lack them.
type Repaired struct {
	SystemID string    `json:"system_id"`
	Timeline uint32    `json:"timeline"`
	LSN      event.LSN `json:"lsn"`
}

// RepairedIn returns the stored value. ok is false if there is none that can be read.
func RepairedIn(values Values, base string) (r Repaired, ok bool) {
	err := json.Unmarshal(RepairedKey.In(values, base), &r)
	return r, err == nil
}
