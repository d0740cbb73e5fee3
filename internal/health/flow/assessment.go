package flow

// Assessment is all that the guard says of a source. Only a slot has Room and HeldBackBy.
type Assessment struct {
	Progress   *Judgement   `json:"progress,omitempty"`
	Room       *Room        `json:"room,omitempty"`
	HeldBackBy *Transaction `json:"held_back_by,omitempty"`
}
