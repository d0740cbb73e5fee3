package broker

import "context"

// LossWatcher is a sink that notices when its broker has lost acknowledged events, and tells Config.Lost.
type LossWatcher interface {
	// Ends returns how far the broker has acknowledged events, for Config.Ends of a later sink. Any goroutine may call it.
	Ends() map[string][]byte
	// Await returns an error as soon as the sink can no longer notice a loss, even if no event is in flight. It returns nil when ctx ends.
	Await(ctx context.Context) error
}

// Loss says which acknowledged events a broker no longer has.
type Loss struct {
	What   string // for people
	Events uint64 // an estimate
	// Deleted is the topic, if it has lost all of its events because it was deleted.
	Deleted Identity
	// Unproven says that nothing shows whether the events are lost.
	Unproven bool
}

// Identity tells a topic, or a stream, from earlier and later ones with its name.
type Identity struct {
	Name string `json:"name"` // as in LossWatcher.Ends
	ID   string `json:"id"`
	// Hidden is set in a settled loss if the broker did not tell whether the topic was gone. A deletion that shows later is another loss.
	Hidden bool `json:"hidden,omitempty"`
}

// Recognizer is a Reader whose broker may give a topic another ID without replacing it.
type Recognizer interface {
	// Recognize reports whether its stored end proves that t still exists, under its present ID.
	Recognize(ctx context.Context, t Identity, end []byte) (bool, error)
}

// Deleted is the ID of a topic that does not exist.
const Deleted = "none"
