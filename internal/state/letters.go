package state

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

// Letter is an event that could not be published, as Postgres has sent it. What an earlier version has not stored is empty.
type Letter struct {
	Position  event.Position
	XID       uint32 // the transaction that wrote the event
	Committed time.Time
	Where     string // schema.table, or "logical message PREFIX"
	ID        string // any bytes; empty if it cannot be read
	IDHash    string // if a store has shortened ID: Hash of the complete one
	KeyHash   string // if the letter has parked its key: Hash of the aggregate ID
	Kind      route.Kind
	Reason    string
	Column    string        // that is at fault, for the log; it is not stored
	Columns   []string      // of a row, in the order of its values
	Types     []decode.Type // of Columns
	WAL       []byte        // the pgoutput message, or a Stub

	// Letters.Scan sets the following.
	Database string
	Time     time.Time // when it became a dead letter
	Outcome  Outcome
	// Oversized says that the store has the event, but that it is too large to be read. WAL is then a Stub.
	Oversized bool
}

// ReadLimit is the size in bytes up to which Letters.Scan reads an event. A store that splits events may read one part more. 0 means any size.
type ReadLimit int

// Exceeded reports whether an event of that size is not read.
func (limit ReadLimit) Exceeded(size int) bool { return limit > 0 && size > int(limit) }

// SkipEvent makes l Oversized. l.WAL needs only its first HeadBytes.
func (l *Letter) SkipEvent() {
	l.WAL = l.Stub(nil)
	l.Oversized = true
}

// HeadBytes is the length of the beginning of an event that a Stub is made from.
const HeadBytes = relationBytes + 1

// KindParked is the kind of a dead letter that has no fault of its own.
const KindParked route.Kind = "parked"

// Outcome says how a dead letter was closed.
type Outcome string

// The outcomes, as they are stored.
const (
	Open       Outcome = ""
	Published  Outcome = "published"
	Discarded  Outcome = "discarded"
	Superseded Outcome = "superseded" // a compacted topic has a newer value of its key
)

// Hash returns the SHA-256 of b in hex.
func Hash(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

// Letters keeps the dead letters of a database. It holds no connection itself.
type Letters interface {
	// Place says where the letters are, such as "topic walferry.dead-letters".
	Place() string
	// PlaceID identifies that place in stored values. It is made of the constants below.
	PlaceID() string
	// Writer returns a writer of new letters.
	Writer() LetterWriter
	// Scan visits each letter once, open or closed, in the order in which they were first added. Its memory does not grow with their number,
	// nor with their size: see Letter.Oversized.
	// visit may take long, and may use a Retry. If nothing was ever stored, there are no letters.
	Scan(ctx context.Context, visit func(*Letter) error) error
	// Version returns a text that changes when a letter is added or closed. It costs much less than Scan.
	Version(ctx context.Context) (string, error)
	// Retry opens a sink with cfg, for the events of open letters. It fences or excludes any other Retry of the database.
	Retry(ctx context.Context, systemID string, cfg broker.Config) (Retry, error)
	// Purge replaces the WAL of each closed letter with what stub returns, which is a Letter.Stub, or nil to leave the letter. All else stays,
	// except for the place of such a letter in the order of Scan. It is no expiry. If it is interrupted, a closed letter may be visited twice until
	// the next Purge.
	Purge(ctx context.Context, stub func(*Letter) []byte) (Purged, error)
}

// LetterWriter adds dead letters. It is not safe for concurrent use.
type LetterWriter interface {
	// Add stores l, and copies what it needs. done and the result are those of sink.Sink.Publish. beside is the sink of the other events:
	// when its Flush returns nil, l is stored. After a crash a letter may be added again, with the same position, source and id. It counts once.
	Add(ctx context.Context, beside sink.Sink, l *Letter, at time.Time, done func(error)) error
	Close()
}

// LetterStorer is a LetterWriter that needs no sink.
type LetterStorer interface {
	LetterWriter
	// Store returns when l is stored durably.
	Store(ctx context.Context, l *Letter) error
}

// Retry publishes the events of dead letters, and closes the letters. No letter is closed before its events are acknowledged.
type Retry interface {
	Sink() sink.Sink
	// Resolve makes the next Commit close l.
	Resolve(ctx context.Context, l *Letter, how Outcome) error
	// Commit waits for the events that were given to Sink, and closes the resolved letters.
	Commit(ctx context.Context) error
	// Close abandons what is not committed, and closes the sink.
	Close(ctx context.Context)
}

// Selection chooses dead letters by their outcome.
type Selection int

// The selections.
const (
	AllLetters Selection = iota
	UnpublishedLetters
	OpenLetters
)

// Has reports whether letters with that outcome are selected.
func (s Selection) Has(outcome Outcome) bool {
	switch s {
	case OpenLetters:
		return outcome == Open
	case UnpublishedLetters:
		return outcome != Published
	default:
		return true
	}
}

// Selector is implemented by Letters that can leave out letters without fetching them.
type Selector interface {
	// Select is Letters.Scan for the selected letters.
	Select(ctx context.Context, selected Selection, visit func(*Letter) error) error
}

// Select is Selector.Select for any Letters.
func Select(ctx context.Context, letters Letters, selected Selection, visit func(*Letter) error) error {
	if s, ok := letters.(Selector); ok {
		return s.Select(ctx, selected, visit)
	}
	return letters.Scan(ctx, func(l *Letter) error {
		if !selected.Has(l.Outcome) {
			return nil
		}
		return visit(l)
	})
}

// Expiring is implemented by Letters that their server may delete.
type Expiring interface {
	// Expired returns a number that is 0 until letters are deleted, and then changes whenever more are.
	Expired(ctx context.Context) (int64, error)
}

// Expired is Expiring.Expired for any Letters, or for none.
func Expired(ctx context.Context, letters Letters) (int64, error) {
	if e, ok := letters.(Expiring); ok {
		return e.Expired(ctx)
	}
	return 0, nil
}

// The parts of a Letters.PlaceID. It is stored with the proof of delivery, so another text would withdraw that proof at an upgrade.
const (
	InTopic          = "topic "  // followed by its name
	InStream         = "stream " // followed by its name
	InTable          = "table walferry_state.dead_letters"
	InTableElsewhere = InTable + " of state.dsn"

	NoTopic = InTopic // kafka.dead_letter_topic is empty
)

// Purged is the result of Letters.Purge.
type Purged struct {
	Letters int // have lost their event
	// Held counts closed letters that still have it, because the store can delete only its oldest records, and one of those is needed.
	Held int
	// Holder is the Letter.Database of the first record that is needed, if Held is not 0. It is "" for the dead letter of a consumer.
	Holder string
}

// PurgeChecker is implemented by Letters whose server may refuse Purge.
type PurgeChecker interface {
	// MayPurge reports whether the server is known to allow Purge. It changes nothing, while a refused Purge may leave stubs behind.
	MayPurge(ctx context.Context) (bool, error)
}

// MayPurge is PurgeChecker.MayPurge for any Letters.
func MayPurge(ctx context.Context, letters Letters) (bool, error) {
	if c, ok := letters.(PurgeChecker); ok {
		return c.MayPurge(ctx)
	}
	return true, nil
}

// stubMark is no kind of pgoutput message or tuple. So a version that knows no stubs takes one for an event that it cannot read, and goes by its id.
const stubMark = '-'

// relationBytes is the length of the beginning of a pgoutput Insert, which has the OID of the table.
const relationBytes = 5

// Stub returns what takes the place of l.WAL in a purged letter. For a row, that is the OID of its table and the summary.
func (l *Letter) Stub(summary []byte) []byte {
	if !l.isRow() {
		return []byte{stubMark}
	}
	return slices.Concat(l.WAL[:relationBytes], []byte{stubMark}, summary)
}

// IsPurged reports whether l.WAL is a Stub.
func (l *Letter) IsPurged() bool {
	return len(l.WAL) == 1 && l.WAL[0] == stubMark || l.isRow() && l.WAL[relationBytes] == stubMark
}

// Summary returns what was given to Stub, or nil.
func (l *Letter) Summary() []byte {
	if !l.isRow() || !l.IsPurged() {
		return nil
	}
	return l.WAL[relationBytes+1:]
}

func (l *Letter) isRow() bool { return len(l.WAL) > relationBytes && l.WAL[0] == 'I' }

// maxStubID is the maximum size in bytes of the id that DropEvent leaves.
const maxStubID = 1 << 10

// DropEvent makes a new letter so small that any store can take it. It then looks like a purged letter that is open. No version publishes such a
// letter as it is, and each keeps the row with its id.
func (l *Letter) DropEvent() {
	l.WAL = l.Stub(nil)
	if len(l.ID) > maxStubID {
		l.IDHash = Hash([]byte(l.ID))
		l.ID = l.ID[:maxStubID]
	}
}

// NeedsPurge reports whether l is closed, and its store still has the event.
func (l *Letter) NeedsPurge() bool { return l.Outcome != Open && (l.Oversized || !l.IsPurged()) }
