package saga

import "time"

// State says how far a saga has come.
type State string

// The states of a saga.
const (
	Running      State = "running"
	Compensating State = "compensating"
	Completed    State = "completed"   // all steps have taken effect
	Compensated  State = "compensated" // no step has an effect left
	Stuck        State = "stuck"       // a person should look: see [Instance.Problem]
)

// Status says how far one step has come.
type Status string

// The statuses that coordinator and barrier share.
const (
	Pending   Status = "pending"   // not begun
	Done      Status = "done"      // it has taken effect
	Rejected  Status = "rejected"  // the participant has refused it
	Held      Status = "held"      // TCC: reserved
	Confirmed Status = "confirmed" // TCC: it has taken effect
	Expired   Status = "expired"   // TCC: released, because no confirm came in time
	Undone    Status = "undone"    // compensated, or blocked before it could run
)

// The statuses that only the coordinator has. The first three wait for a reply.
const (
	Doing      Status = "doing"
	Confirming Status = "confirming"
	Undoing    Status = "undoing"
	Conflict   Status = "conflict" // a reply contradicts what was known, as after the restore of a backup
)

// Instance is one run of a saga.
type Instance[T any] struct {
	Saga     string       `json:"saga"`
	ID       string       `json:"id"`
	State    State        `json:"state"`
	Reason   string       `json:"reason,omitempty"`  // why the compensation has begun
	Problem  string       `json:"problem,omitempty"` // why it is stuck
	Data     T            `json:"data,omitzero"`
	Steps    []StepStatus `json:"steps"`
	History  []Entry      `json:"history,omitempty"`
	Started  time.Time    `json:"started"`
	Due      time.Time    `json:"due,omitzero"` // when the wait for the present reply ends
	Finished time.Time    `json:"finished,omitzero"`
}

// StepStatus is a step of an [Instance].
type StepStatus struct {
	Name   string `json:"name"`
	Status Status `json:"status"`
}

// Entry is a line of a saga's history. What happens again is counted in its first entry, so a saga that is stuck for weeks stays small.
type Entry struct {
	At      time.Time `json:"at"`
	Step    string    `json:"step,omitempty"`
	Event   string    `json:"event"`          // such as "sent do", "done", "timed out", "late done" or "cancelled"
	Note    string    `json:"note,omitempty"` // a person's note, or the latest reason
	Repeats int       `json:"repeats,omitempty"`
	Last    time.Time `json:"last,omitzero"` // the time of the latest repeat
}
