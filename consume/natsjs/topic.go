package natsjs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/internal/engine"
)

const (
	requestTimeout = 5 * time.Second
	retryInterval  = 500 * time.Millisecond // after an error, and while another instance has the topic
)

var errConnecting = errors.New("the consumer is connecting to NATS")

// position is an entry of the bucket, stored as JSON. Later versions may add fields.
type position struct {
	Stream   string    `json:"stream"`
	Sequence int64     `json:"sequence"`           // every message before it is finished. 0: the group has not begun
	Finished string    `json:"finished,omitempty"` // which later ones are: see the package progress
	Newest   time.Time `json:"newest,omitzero"`    // no message that the group has passed was stored later

	// An orderly end removes these.
	Owner       string `json:"owner,omitempty"`
	LeaseMillis int64  `json:"lease_ms,omitempty"` // if the entry does not change for so long, another instance may take the topic
	Note        string `json:"note,omitempty"`     // of the engine
}

// keyOf returns GROUP.TOPIC. Only the topic keeps its dots.
func keyOf(group, subject string) string {
	return escape(group) + "." + strings.ReplaceAll(escape(subject), "=2E", ".")
}

// replaySubject returns where `walferry dlq replay` sends the dead letters of a group. The first replay creates its stream.
func replaySubject(group string) string { return "__walferry.groups." + escape(group) + ".replay" }

// escape writes a dot, and each byte that a key cannot have, as =XX.
func escape(text string) (escaped string) {
	for _, b := range []byte(text) {
		if 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9' || b == '-' || b == '_' {
			escaped += string(rune(b))
		} else {
			escaped += fmt.Sprintf("=%02X", b)
		}
	}
	return escaped
}

// topic takes the lease of one of Config.Topics whenever it is free.
type topic struct {
	consumer     *consumer
	subject, key string
	replays      bool // it is the replaySubject
	assigned     atomic.Pointer[assignment]

	// These belong to run.
	stream    jetstream.Stream // nil until it is found, and after an error
	bucket    jetstream.KeyValue
	seen      uint64 // the last revision of another owner
	seenSince time.Time
	unsaved   *position // of an assignment that has ended without a commit

	mu      sync.Mutex
	trouble error
}

// report sets why the topic is not read, or nil.
func (t *topic) report(err error) {
	if t.unused(err) {
		err = nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil || t.trouble != nil {
		engine.Signal(t.consumer.look)
	}
	t.trouble = err
}

// unused reports whether the error only says that there are no replayed dead letters.
func (t *topic) unused(err error) bool {
	return t.replays && lacksStream(err)
}

func lacksStream(err error) bool {
	return errors.Is(err, errNoStream) || errors.Is(err, jetstream.ErrStreamNotFound)
}

func (t *topic) ready() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.trouble != nil {
		return fmt.Errorf("topic %s: %w", t.subject, t.trouble)
	}
	return nil
}

func (t *topic) run(ctx context.Context) error {
	for ctx.Err() == nil {
		if t.consumer.js.Conn().IsClosed() {
			return errors.New("the connection to NATS is closed")
		}
		a, err := t.claim(ctx)
		switch {
		case isFatal(err):
			return err
		case a != nil:
			if err := a.run(ctx); err != nil {
				return err
			}
			continue
		case err != nil: // the owner may be cut off too, so its time begins again
			t.stream, t.seen = nil, 0
		}
		t.report(err)
		if lacksStream(err) {
			engine.Wait(ctx, engine.WatchInterval)
		} else {
			engine.Wait(ctx, retryInterval)
		}
	}
	if t.unsaved != nil {
		return errors.New("the last commit failed, so finished records may be handled again")
	}
	return nil
}

// claim takes the topic. It returns no assignment while another instance has it.
func (t *topic) claim(ctx context.Context) (*assignment, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if t.stream == nil {
		if err := t.find(ctx); err != nil {
			return nil, err
		}
	}
	at, revision, err := t.load(ctx)
	if err != nil {
		return nil, err
	}
	if at.Owner != t.consumer.id {
		t.unsaved = nil
	} else if t.unsaved != nil { // no other instance has had the topic since
		at = *t.unsaved
	}
	if at.Owner != "" && at.Owner != t.consumer.id {
		if revision != t.seen {
			t.seen, t.seenSince = revision, time.Now()
		}
		if time.Since(t.seenSince) < time.Duration(at.LeaseMillis)*time.Millisecond {
			return nil, nil
		}
	}
	a := newAssignment(t, at, revision)
	at.Owner, at.LeaseMillis = t.consumer.id, a.lease.Milliseconds()
	if err := a.store(ctx, at); isConflict(err) { // another instance was quicker
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	t.unsaved = nil
	return a, nil
}

// load returns the stored position and its revision, which is 0 for a new group.
func (t *topic) load(ctx context.Context) (at position, revision uint64, err error) {
	stream := t.stream.CachedInfo().Config.Name
	entry, err := t.bucket.Get(ctx, t.key)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return position{Stream: stream}, 0, nil
	} else if err != nil {
		return at, 0, fmt.Errorf("read the position: %w", err)
	}
	if err := json.Unmarshal(entry.Value(), &at); err != nil {
		return at, 0, t.refuse("the stored position cannot be read: %v", err)
	}
	if at.Stream != stream {
		return at, 0, t.moved(at.Stream, stream)
	}
	return at, entry.Revision(), nil
}

// refuse returns the error for a position that cannot be continued.
func (t *topic) refuse(format string, args ...any) error {
	return fatalError{fmt.Errorf("%s; to continue with the oldest message of the stream, run: nats kv del %s %s", fmt.Sprintf(format, args...), Bucket, t.key)}
}

func (t *topic) moved(from, to string) error {
	return t.refuse("the stored position is in stream %q, but stream %q has the subject now", from, to)
}

// lookup returns how the topic's stream is found. The stream of replays is usually missing, and must not cause a search.
func (t *topic) lookup() lookup {
	if t.replays {
		return streamThatTakes
	}
	return streamThatStores
}

// find looks up the stream and the bucket.
func (t *topic) find(ctx context.Context) error {
	stream, err := findStream(ctx, t.consumer.js, t.subject, t.lookup())
	if err != nil {
		return err
	}
	cfg := &stream.CachedInfo().Config
	if err := checkTransform(cfg, t.subject); err != nil {
		return err
	}
	bucket, err := openBucket(ctx, t.consumer.js, cfg.Replicas)
	if err != nil {
		return err
	}
	t.stream, t.bucket = stream, bucket
	return nil
}

// isConflict reports whether a write has failed because the entry had changed.
func isConflict(err error) bool {
	return errors.Is(err, jetstream.ErrKeyExists) || errors.Is(err, jetstream.ErrKeyRevisionMismatch)
}
