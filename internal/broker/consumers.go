package broker

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/quote"
)

// Consumed is a Broker on which the Go package consume runs. place is what a consumer has in Config.DeadLetters.
//
// The main module must not import that package, so test/services checks that both sides agree.
type Consumed interface {
	// ListLetters visits the dead letters of all groups, except those that a replay has finished with. deleted is the most letters that can have expired or been
	// purged there, or 0 if the broker cannot tell.
	ListLetters(ctx context.Context, place string, visit func(Letter) error) (deleted int64, err error)
	// ReplayLetters sends the dead letters of a group to where only that group reads them, those of a key in order. A letter counts as
	// replayed only after the broker has stored its copy, so a replay that follows a failed one may send duplicates. expired gets
	// each letter that Replayed.Expired counts.
	ReplayLetters(ctx context.Context, place, group string, expired func(Letter)) (Replayed, error)
	// LetterPlace returns the broker's word for a place, such as "topic".
	LetterPlace() string
}

// The headers that consumers add to a dead letter.
const (
	LetterTopic     = "consume-topic"
	LetterPartition = "consume-partition"
	LetterOffset    = "consume-offset"
	LetterTimestamp = "consume-timestamp" // in milliseconds since 1970
	LetterGroup     = "consume-group"
	LetterError     = "consume-error"
	LetterOmitted   = "consume-omitted" // the value is only in the original record

	// LetterReplays is how often the letter was replayed before. It is absent for 0, and with Kafka. A letter that fails again may be stored
	// after later ones of its key, but these were replayed less often. So a stable sort by this number, highest first, restores the order.
	LetterReplays = "consume-replays"
)

// Letter describes a consumer's dead letter, without its key and payload.
type Letter struct {
	Time   time.Time // when it became a dead letter; with RabbitMQ, the time of the event
	By     string    // the consumer group
	Origin string    // where the consumer first read it
	ID     string    // the event's ID, empty if it has none
	Reason string
	// Omitted says that the value was too large, and is only in the original record.
	Omitted bool
}

// Replayed is the result of a replay.
type Replayed struct {
	Topic   string // where the group reads them
	Sent    int    // dead letters that the broker has acknowledged
	Earlier int    // dead letters that were skipped, because an earlier replay has sent them
	Expired int    // dead letters without a value, whose original record the broker has deleted
	Deleted int64  // the most dead letters, of any group, that were deleted after the last one that was replayed
}

// NameThePlace is the hint for a place of dead letters that does not exist.
const NameThePlace = "use the name that the consumer has in Config.DeadLetters"

// NoLetters returns the error of a replay that has found nothing of its group. kind is the result of LetterPlace.
func NoLetters(kind, place, group string) error {
	return hint.Errorf("`walferry dlq list "+quote.Word(place)+"` shows whose they are. For those of the bridge, use `walferry dlq retry`",
		"%s %q has no dead letter of consumer group %q", kind, place, group)
}
