package find

import (
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/walferry/walferry/internal/delivery"
)

// Report is what one database knows of an id.
type Report struct {
	Database string `json:"database"`
	ID       string `json:"id"`
	// Events has one entry for each event with the id: two tables may count their ids alike. If none was found, it has one that is unknown.
	Events []*Event `json:"events"`
	Read   int64    `json:"records_read"`
	// Notes say what could not be looked at, and why.
	Notes []string `json:"notes,omitempty"`
	// Empty is true if there is no row, dead letter or record, and no halt that may hide one.
	Empty bool `json:"-"`
}

// Scope continues the statement that nothing was found. It is "" if everything was looked at.
func (r *Report) Scope() string {
	if len(r.Notes) == 0 {
		return ""
	}
	return " in what could be read"
}

// Known reports whether the state of any event is known.
func (r *Report) Known() bool {
	for _, e := range r.Events {
		if e.state != delivery.Unknown {
			return true
		}
	}
	return false
}

// Event is what has become of one event.
type Event struct {
	ID     string  `json:"id,omitempty"`
	State  string  `json:"state"` // see delivery.State
	Reason string  `json:"reason,omitempty"`
	Table  string  `json:"table,omitempty"` // only if its row is there
	Topic  string  `json:"topic,omitempty"`
	Key    *string `json:"key,omitempty"`
	Type   string  `json:"type,omitempty"`
	// Time is that of the row's commit or of its id, if one of them tells it.
	Time    time.Time `json:"time,omitzero"`
	Letter  *Letter   `json:"dead_letter,omitempty"`
	Records []Record  `json:"records,omitempty"`

	state      delivery.State
	inAlarm    bool   // its row is in a period that has unsent rows
	excludable bool   // the only doubt is delivery.Facts.MayBeExcluded
	ignoredBy  string // an earlier entry of ignore.topics that may have left it out
	row        *row   // nil if there is none, or it is ignored or can never be published
}

// wasFound reports whether there is a row, a dead letter or a record.
func (e *Event) wasFound() bool { return e.Table != "" || e.Letter != nil || len(e.Records) > 0 }

// MarshalJSON writes a key that is not UTF-8 as Postgres prints a bytea, because a JSON string cannot have its bytes.
func (e *Event) MarshalJSON() ([]byte, error) {
	type plain Event
	written := plain(*e)
	if e.Key != nil && !utf8.ValidString(*e.Key) {
		written.Key = new(fmt.Sprintf(`\x%x`, *e.Key))
	}
	return json.Marshal(written)
}

// Letter is the dead letter of an event.
type Letter struct {
	Position string    `json:"position"`
	Where    string    `json:"where"`
	Kind     string    `json:"kind"`
	Reason   string    `json:"reason"`
	Time     time.Time `json:"time"`
	Outcome  string    `json:"outcome,omitempty"` // empty while it is open
}

// Record is where a broker has an event.
type Record struct {
	Topic     string    `json:"topic"`
	Partition int32     `json:"partition"`
	Offset    int64     `json:"offset"`
	Time      time.Time `json:"time"` // as the broker has it
	Position  string    `json:"position,omitempty"`
}
