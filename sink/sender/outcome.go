package sender

import (
	"slices"
	"strings"
	"time"
)

// Meaning is what follows from an answer.
type Meaning int

// The meanings. The zero value delivers nothing.
const (
	Failed     Meaning = iota // the event may pass later
	Accepted                  // it is delivered
	Refused                   // it can never be delivered
	Overloaded                // the endpoint needs fewer requests
	Blocked                   // the endpoint is away, or its address or the login is wrong
	TimedOut                  // the endpoint has got the request, and may still handle it
)

var meanings = []string{"failed", "accepted", "refused", "overloaded", "blocked", "timed_out"}

func (m Meaning) String() string { return meanings[m] }

// Outcome is what has become of a message in a request.
type Outcome struct {
	Meaning Meaning
	General bool // no single event can have caused it
	// Throttled says that an overloaded endpoint works, and only limits the rate. Even a retry of dead letters then waits.
	Throttled bool
	// Particular says that it is about this message alone. Otherwise a batch is split to find the event that has caused it.
	Particular bool
	What       string        // follows the name of the endpoint in a sentence; it quotes neither a secret nor the answer
	Cure       string        // may be empty
	Wait       time.Duration // as the endpoint has asked
	Status     string        // the status or code of an answer that is an error, from a small set; otherwise empty
}

// ForAll returns o as the outcome of each of n messages.
func (o Outcome) ForAll(n int) []Outcome { return slices.Repeat([]Outcome{o}, n) }

// Explain returns o as a sentence for the operator.
func (o Outcome) Explain(endpoint string) string {
	return strings.TrimSuffix(endpoint+" "+o.What+": "+o.Cure, ": ")
}
