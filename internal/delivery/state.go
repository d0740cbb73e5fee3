package delivery

// State is what has become of an event. The order of the values matters: Evidence.letters sorts by them, and must find an
// open dead letter before a closed one.
type State uint8

// The states of an event. LeftOut and Ignored need the content of a row. Without it, as in Evidence.FactsOfHeader, an
// ignored event is Delivered and a left-out event is Unknown. Other fields of Facts keep such rows.
const (
	Unknown    State = iota // nothing proves that it was delivered, or that it was not
	DeadLetter              // an open dead letter
	Parked                  // an open dead letter that only waits for an earlier one of its key
	Delivered               // a broker has acknowledged it, or the bridge has passed it while it was ignored
	Superseded              // a compacted topic has, or had, a newer value of its key
	Discarded               // a person has given it up
	Waiting                 // the bridge gets it, but no checkpoint says yet that it has
	NeverSent               // the bridge does not get it, and its topic does not have it
	LeftOut                 // a backfill has left it out; Facts.LeftOut keeps its row until a person settles that
	HeldBack                // polling has not sent it, and does so when it meets progress.where
	Ignored                 // its topic matches ignore.topics
)

func (s State) String() string {
	return [...]string{
		Unknown:    "unknown",
		DeadLetter: "open dead letter",
		Parked:     "parked",
		Delivered:  "delivered",
		Superseded: "superseded",
		Discarded:  "discarded",
		Waiting:    "waiting",
		NeverSent:  "never sent",
		LeftOut:    "left out",
		HeldBack:   "held back",
		Ignored:    "ignored",
	}[s]
}

// Resolved reports whether walferry has nothing left to do for the event. Decide may still keep its row.
func (s State) Resolved() bool {
	switch s {
	case Delivered, Superseded, Discarded, LeftOut, Ignored:
		return true
	}
	return false
}

// Open reports whether the event is an open dead letter.
func (s State) Open() bool { return s == DeadLetter || s == Parked }

// Withheld reports whether a repair must not publish the event, even if the broker lacks it. Only `walferry dlq retry`
// publishes an open dead letter, and only `walferry replay` an event that is LeftOut, unless
// Evidence.HasOtherStatus is true of its row.
func (s State) Withheld() bool {
	switch s {
	case DeadLetter, Parked, Discarded, Superseded, LeftOut, HeldBack, Ignored:
		return true
	}
	return false
}

// Owed reports whether the event may still have to be published: it is Unknown, Waiting or NeverSent.
func (s State) Owed() bool { return !s.Resolved() && !s.Withheld() }

// Given returns the state of an event whose record was not found. certain is true if its topic would still have the
// record. That outweighs what was recorded: the topic may have been deleted, or the brokers may have lost records.
func (s State) Given(certain bool) State {
	if certain && !s.Withheld() {
		return NeverSent
	}
	return s
}
