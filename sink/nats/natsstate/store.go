// Package natsstate keeps the state of a database in JetStream: values in a key-value bucket, and dead letters in a stream.
//
// A writer is fenced by revision. It claims its job by writing a key of its own, and each of its later writes names the revision of that key, which
// the server compares. Servers before 2.11 cannot do that.
//
// A bucket has no transactions. So a Write stores one key after another, and the checkpoint last: see rank.
package natsstate

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

// Store implements state.Store. Broker.Database is the key of the checkpoint.
type Store struct{ Broker natsbroker.Broker }

// Place implements state.Store.
func (s Store) Place() string { return "bucket " + s.Broker.CheckpointBucket }

func (s Store) bucket() string { return "KV_" + s.Broker.CheckpointBucket }

// subject returns the subject of a key of the bucket. Each key begins with the version of the layout, and the database.
func (s Store) subject(kind, name string) string {
	return "$KV." + s.Broker.CheckpointBucket + ".v1." + token(s.Broker.Database) + "." + kind + "." + name
}

// token returns text as one token of a key: with =XX for each byte that a key must not have, for dots and for =.
func token(text string) string {
	var b []byte
	for _, c := range []byte(text) {
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_' || c == '/' {
			b = append(b, c)
		} else {
			b = fmt.Appendf(b, "=%02X", c)
		}
	}
	return string(b)
}

// lastToken returns the text of which token has made the end of a subject.
func lastToken(subject string) string {
	parts := strings.Split(subject[strings.LastIndexByte(subject, '.')+1:], "=")
	text := []byte(parts[0])
	for _, part := range parts[1:] {
		if c, err := strconv.ParseUint(part[:min(2, len(part))], 16, 8); err == nil && len(part) >= 2 {
			text = append(append(text, byte(c)), part[2:]...)
		} else { // a person has written this key
			text = append(append(text, '='), part...)
		}
	}
	return string(text)
}

// with calls do with a connection of its own.
func (s Store) with(ctx context.Context, do func(*natsbroker.Conn) error) error {
	c, err := s.Broker.Connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return do(c)
}

// Prepare implements state.Store.
func (s Store) Prepare(ctx context.Context, _ string, did func(string)) error {
	return s.with(ctx, func(c *natsbroker.Conn) error {
		var created []string
		note := func(place string) { created = append(created, place) }
		_, err := Letters{Store: s}.ensure(ctx, c, note)
		if created != nil {
			did("created " + strings.Join(created, " and "))
		}
		return err
	})
}

// ensure returns the stream of the bucket, and creates it if it is missing.
func (s Store) ensure(ctx context.Context, c *natsbroker.Conn, created func(place string)) (*jetstream.StreamInfo, error) {
	return ensure(ctx, c, s.Place(), created, jetstream.StreamConfig{
		Name: s.bucket(), Description: "Checkpoints of walferry", Subjects: []string{"$KV." + s.Broker.CheckpointBucket + ".>"},
		MaxMsgsPerSubject: 1, AllowRollup: true, DenyDelete: true, AllowDirect: true, AllowMsgTTL: true,
	})
}

func (s Store) logCreated(place string) { s.Broker.Log.Info().Msg("created " + place) }

func ensure(ctx context.Context, c *natsbroker.Conn, place string, created func(string), cfg jetstream.StreamConfig) (*jetstream.StreamInfo, error) {
	if err := checkServers(ctx, c); err != nil {
		return nil, err
	}
	info, err := c.Info(ctx, cfg.Name)
	if err == nil && info == nil {
		if info, err = c.Create(ctx, cfg); err == nil {
			created(place)
		}
	}
	if err != nil {
		return nil, err
	}
	return info, checkKeeps(place, &info.Config, cfg.Subjects[0])
}

func checkServers(ctx context.Context, c *natsbroker.Conn) error {
	version, err := c.JetStreamVersion(ctx)
	if err != nil {
		return err
	}
	return checkVersion(version)
}

func checkVersion(version string) error {
	var major, minor int
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err == nil && major == 2 && minor < 11 {
		return natsbroker.Fatalf("upgrade it, or set state.store to postgres", "nats-server %s cannot fence the writer of a checkpoint: that needs 2.11", version)
	}
	return nil
}

// checkKeeps fails unless a stream takes the subjects, and deletes nothing by itself.
func checkKeeps(place string, cfg *jetstream.StreamConfig, subjects string) error {
	fault := ""
	switch {
	case !slices.Contains(cfg.Subjects, subjects):
		fault = "does not take " + subjects
	case cfg.Storage != jetstream.FileStorage:
		fault = "is kept in memory"
	case cfg.Retention != jetstream.LimitsPolicy:
		fault = "deletes what was consumed"
	case cfg.MaxAge > 0:
		fault = "deletes what is older than " + cfg.MaxAge.String()
	case cfg.Discard == jetstream.DiscardOld && (cfg.MaxBytes > 0 || cfg.MaxMsgs > 0):
		fault = "deletes old messages when it is full"
	default:
		return nil
	}
	return natsbroker.Fatalf("change that, or give sink.nats.checkpoint_bucket or dead_letter_stream a name that walferry may create", "%s %s", place, fault)
}

// Read implements state.Store.
func (s Store) Read(ctx context.Context) (values state.Values, err error) {
	err = s.Await(ctx, func(found state.Values) bool {
		values = found
		return true
	})
	return values, err
}

// operation is the header by which a bucket marks a key as deleted.
const operation = "KV-Operation"

// reading is what was read of a bucket.
type reading struct {
	values  state.Values
	created time.Time // of the bucket
	next    uint64    // the first sequence that was not read
}

// update reads what is new in the bucket with that stream, which is nil if there is none.
func (r *reading) update(ctx context.Context, s Store, c *natsbroker.Conn, bucket *jetstream.StreamInfo) error {
	if bucket == nil {
		*r = reading{values: state.Values{}}
		return nil
	}
	if !bucket.Created.Equal(r.created) {
		*r = reading{values: state.Values{}, created: bucket.Created}
	}
	// Without an end, because a key that is written meanwhile moves there.
	return c.Scan(ctx, bucket, natsbroker.Span{Filter: s.subject("values", ">"), From: r.next}, func(m *natsbroker.Message) error {
		key := lastToken(m.Subject)
		r.values[key], r.next = append([]byte{}, m.Data...), m.Sequence+1
		if m.Header.Get(operation) != "" {
			delete(r.values, key)
		}
		return nil
	})
}

// awaitEvery is how often Await looks for changes.
const awaitEvery = 500 * time.Millisecond

// Await implements state.Store. After the first time it reads only what is new.
func (s Store) Await(ctx context.Context, done func(state.Values) bool) error {
	return s.with(ctx, func(c *natsbroker.Conn) error {
		for r := (&reading{}); ; {
			bucket, err := c.Info(ctx, s.bucket())
			if err == nil {
				err = r.update(ctx, s, c, bucket)
			}
			if err != nil || done(r.values) {
				return err
			}
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-wait.Next(awaitEvery):
			}
		}
	})
}

// Notes implements state.Store.
func (s Store) Notes() (state.Notes, error) { return &notes{store: s}, nil }

type notes struct {
	store  Store
	conn   *natsbroker.Conn // nil before the first Put, and after an error
	bucket *jetstream.StreamInfo
}

func (n *notes) Put(ctx context.Context, key string, value []byte) (err error) {
	if n.conn == nil {
		if n.conn, err = n.store.Broker.Connect(ctx); err != nil {
			return err
		}
		n.bucket, err = n.store.ensure(ctx, n.conn, n.store.logCreated)
	}
	if err == nil {
		_, err = n.conn.Put(ctx, n.store.subject("values", token(key)), headerFor(n.bucket, value), value)
	}
	if err != nil {
		n.Close()
		return fmt.Errorf("write %q to %s: %w", key, n.store.Place(), err)
	}
	return nil
}

func (n *notes) Close() {
	if n.conn != nil {
		n.conn.Close()
		n.conn = nil
	}
}

// markerLife is how long the mark of a deleted key stays. Without a limit, the index of checkpoints would leave one for each minute.
const markerLife = "1h"

// markersExpire reports whether markerLife can apply in a bucket. With a history, an older value would return.
func markersExpire(bucket *jetstream.StreamInfo) bool {
	return bucket.Config.AllowMsgTTL && bucket.Config.MaxMsgsPerSubject == 1
}

// headerFor returns the headers of a value; nil deletes its key.
func headerFor(bucket *jetstream.StreamInfo, value []byte) nats.Header {
	h := nats.Header{}
	if value != nil {
		return h
	}
	h.Set(operation, "DEL")
	if markersExpire(bucket) {
		h.Set(jetstream.MsgTTLHeader, markerLife)
	}
	return h
}

// Check implements state.Store.
func (s Store) Check(ctx context.Context, _ string, broker finding.Broker) (found finding.Store) {
	const why = "walferry cannot move on until it has stored its progress and its dead letters"
	if !broker.Answered {
		found.Unreadable = broker.Name
		return found
	}
	letters := Letters{Store: s}
	err := s.with(ctx, func(c *natsbroker.Conn) error {
		if err := checkServers(ctx, c); err != nil {
			return err
		}
		for _, kept := range []struct{ place, stream, subjects string }{
			{s.Place(), s.bucket(), "$KV." + s.Broker.CheckpointBucket + ".>"},
			{letters.Place(), letters.stream(), letters.root() + ">"},
		} {
			info, err := c.Info(ctx, kept.stream)
			if err != nil {
				return err
			}
			if info == nil {
				found.Add(finding.Note, kept.place, "does not exist yet", why, "walferry init")
			} else if err := checkKeeps(kept.place, &info.Config, kept.subjects); err != nil {
				found.Fail(kept.place, why, err)
			} else {
				found.OK(kept.place, "is on disk, and deletes nothing by itself")
				natsbroker.CheckRoom(&found.List, kept.place, info, "raise max_bytes or max_msgs with `nats stream edit "+kept.stream+"`")
				if kept.stream == s.bucket() && !markersExpire(info) {
					found.Add(finding.Note, kept.place, "keeps a message for each deleted key", "with a slot, it grows by one a minute, and each start reads them all",
						"set allow_msg_ttl to true and max_msgs_per_subject to 1 with `nats stream edit "+kept.stream+"`")
				}
				if info.Config.Replicas < 3 && natsbroker.InCluster(info) {
					c.CheckCopies(&found.List, kept.place, info)
				}
			}
		}
		return nil
	})
	if err != nil {
		found.Fail("state", why, err)
		found.Unreadable = s.Place()
	}
	return found
}

// List implements state.Shared.
func (s Store) List(ctx context.Context) (state.Values, error) {
	values := state.Values{}
	err := s.with(ctx, func(c *natsbroker.Conn) error {
		bucket, err := c.Info(ctx, s.bucket())
		if err != nil || bucket == nil {
			return err
		}
		ofAllDatabases := natsbroker.Span{Filter: "$KV." + s.Broker.CheckpointBucket + ".v1.*.values.>"}
		return c.Scan(ctx, bucket, ofAllDatabases, func(m *natsbroker.Message) error {
			switch key := lastToken(m.Subject); {
			case m.Header.Get(operation) != "":
				delete(values, key)
			case state.IsCheckpoint(key):
				values[key] = append([]byte{}, m.Data...)
			}
			return nil
		})
	})
	return values, err
}

// Acquire implements state.Store. The bridges of two Postgres clusters never fence each other.
func (s Store) Acquire(ctx context.Context, systemID string) (checkpoint.Store, error) {
	c, err := s.Broker.Connect(ctx)
	if err != nil {
		return nil, err
	}
	w := &writer{store: s, fence: fence{Conn: c, subject: s.subject("writer", token(systemID))}}
	if w.bucket, err = s.ensure(ctx, c, s.logCreated); err == nil {
		err = w.claim(ctx)
	}
	if err == nil {
		err = w.update(ctx, s, c, w.bucket)
	}
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("open the checkpoint in %s: %w", s.Place(), err)
	}
	return w, nil
}
