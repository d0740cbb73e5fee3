// Package deadletter is the bridge's dead-letter queue: the form of its records, the keys that wait behind a dead letter, and the retry.
//
// The queue is partition 0 of kafka.dead_letter_topic. A dead letter is open until a tombstone with its key, the event's position, closes it.
package deadletter

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
)

// Letter is an event that could not be published, as Postgres has sent it.
type Letter struct {
	Position  event.Position
	Committed time.Time
	Where     string // schema.table, or "logical message PREFIX"
	ID        string // empty if it cannot be read
	Kind      route.Kind
	Reason    string
	Columns   []string      // of a row, in the order of its values
	Types     []decode.Type // of Columns
	WAL       []byte        // the pgoutput message

	idHash string // of the complete ID, if ID is shortened
}

// maxID is the maximum size in bytes of a dead letter's event ID header. Any role can write an ID that would exceed the topic's size limit.
const maxID = 1 << 10

// Record returns the Kafka record of l. It shares the bytes of l.WAL.
func (l *Letter) Record(o *wiring.Options) *kgo.Record {
	r := l.identity(o)
	r.Value = l.WAL
	add(r, "kind", string(l.Kind))
	add(r, "reason", l.Reason)
	add(r, "committed", l.Committed.UTC().Format(time.RFC3339Nano))
	if l.Columns != nil {
		columns, _ := json.Marshal(l.Columns) // marshaling strings and numbers cannot fail
		types, _ := json.Marshal(l.Types)
		add(r, "columns", string(columns))
		add(r, "types", string(types))
	}
	return r
}

// The ways in which a dead letter is closed, as the header walferry-closed of its tombstone has them.
const (
	published = "published"
	discarded = "discarded"
)

// tombstone returns the record that closes l.
func (l *Letter) tombstone(o *wiring.Options, how string) *kgo.Record {
	r := l.identity(o)
	add(r, "closed", how)
	return r
}

// identity returns a record with the key and the headers that say which event l is.
func (l *Letter) identity(o *wiring.Options) *kgo.Record {
	r := &kgo.Record{Topic: o.Kafka.DeadLetterTopic, Key: l.Position.AppendText(nil)}
	add(r, "position", string(r.Key))
	add(r, "database", o.Database.Name)
	add(r, "slot", o.Database.Slot)
	add(r, "where", l.Where)
	if len(l.ID) > maxID {
		l.ID, l.idHash = l.ID[:maxID], hashOf([]byte(l.ID))
	}
	add(r, "id-sha256", l.idHash)
	add(r, "id", l.ID)
	return r
}

func add(r *kgo.Record, name, value string) {
	if value != "" {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: "walferry-" + name, Value: []byte(value)})
	}
}

func header(r *kgo.Record, name string) string {
	value, _ := kafka.Header(r, "walferry-"+name)
	return string(value)
}

func hashOf(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

// parse returns the dead letter that r is a part of, without WAL. What an earlier version has not written stays empty.
func parse(r *kgo.Record) *Letter {
	l := &Letter{
		Where: header(r, "where"), ID: header(r, "id"), idHash: header(r, "id-sha256"), Kind: route.Kind(header(r, "kind")),
		Reason: header(r, "reason"),
	}
	l.Position, _ = event.ParsePosition(string(r.Key))
	l.Committed, _ = time.Parse(time.RFC3339Nano, header(r, "committed"))
	_ = json.Unmarshal([]byte(header(r, "columns")), &l.Columns)
	_ = json.Unmarshal([]byte(header(r, "types")), &l.Types)
	return l
}

// timeout limits each wait for the brokers. It is longer than a dead producer's transaction can stay open.
const timeout = time.Minute

// Scan visits the records of the wanted open dead letters in kafka.dead_letter_topic, in their order. A crash may have left a
// dead letter there twice. Scan reads the topic twice, and keeps the positions of the closed dead letters in memory.
func Scan(ctx context.Context, o *wiring.Options, wanted func(*kgo.Record) bool, visit func(*kgo.Record) error) error {
	closed := map[string]bool{}
	name := func(r *kgo.Record) string {
		return header(r, "database") + "/" + header(r, "slot") + "/" + string(r.Key)
	}
	err := read(ctx, o, func(r *kgo.Record) error {
		if header(r, "closed") != "" && wanted(r) {
			closed[name(r)] = true
		}
		return nil
	})
	if err != nil {
		return err
	}
	return read(ctx, o, func(r *kgo.Record) error {
		if header(r, "closed") != "" || !wanted(r) || closed[name(r)] {
			return nil
		}
		return visit(r)
	})
}

// read visits the committed records of the dead-letter topic, if it exists.
func read(ctx context.Context, o *wiring.Options, visit func(*kgo.Record) error) error {
	opts, err := o.KafkaClient()
	if err != nil {
		return err
	}
	reader, err := kafka.NewReader(ctx, opts, kafka.ReaderOptions{Timeout: timeout})
	if err != nil {
		return err
	}
	defer reader.Close()
	if partitions, err := reader.Partitions(ctx, o.Kafka.DeadLetterTopic); err != nil || partitions == 0 {
		return err
	}
	return reader.Read(ctx, []string{o.Kafka.DeadLetterTopic}, time.Time{}, visit, func(int64, int64) {})
}

// eachOpen visits each open dead letter of the database once, with all parts of its WAL.
func eachOpen(ctx context.Context, o *wiring.Options, visit func(*Letter) error) error {
	type parts struct {
		wal []byte
		n   int
	}
	seen, begun := map[string]bool{}, map[string]parts{}
	ours := func(r *kgo.Record) bool {
		return header(r, "database") == o.Database.Name && header(r, "slot") == o.Database.Slot
	}
	return Scan(ctx, o, ours, func(r *kgo.Record) error {
		key, n, of := string(r.Key), 1, 1
		if seen[key] {
			return nil
		}
		_, _ = fmt.Sscanf(header(r, "part"), "%d/%d", &n, &of) // without the header, there is one part
		p := begun[key]
		if n == 1 { // a crash may have left the first parts of an earlier attempt
			p = parts{}
		}
		p = parts{append(p.wal, r.Value...), p.n + 1}
		if begun[key] = p; p.n != of || n != of {
			return nil
		}
		delete(begun, key)
		l := parse(r)
		l.WAL, seen[key] = p.wal, true
		return visit(l)
	})
}

// passed reports whether the bridge has moved past l for good. If not, Postgres sends the event again, and maybe earlier ones of its key.
func (l *Letter) passed(systemID string, progress replication.Progress) bool {
	at := l.Position
	return at.SystemID != systemID || at.CommitLSN < progress.Flushed || progress.Covers(at.CommitLSN, at.Index)
}

// Set holds the events that are dead letters instead of records of their topics, by source and by the hash of the event ID.
type Set map[[2]string]bool

// Add notes r, the next record of the dead-letter topic. It ignores records without an event ID.
func (s Set) Add(r *kgo.Record) {
	id := header(r, "id")
	key := [2]string{header(r, "where"), cmp.Or(header(r, "id-sha256"), hashOf([]byte(id)))}
	if header(r, "closed") == published {
		delete(s, key)
	} else if id != "" {
		s[key] = true
	}
}

// Has reports whether the event with this id from outbox table t is a dead letter.
func (s Set) Has(t decode.Table, id []byte) bool {
	return len(s) > 0 && s[[2]string{t.Schema + "." + t.Name, hashOf(id)}]
}
