package natsstate

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

// Letters implements state.Letters and state.Expiring. After the stream's name, the version of the layout and the database, a subject has one of:
//
//	log.letter.NAME   a letter: see encodeLetter
//	log.closed        the names and outcomes of letters that were closed together, one in each line
//	part.RUN.N        the rest of a letter that is too large for one message
//	retry.SYSTEM      the fence of retries
type Letters struct {
	Store    Store
	Database string
	Limit    state.ReadLimit
}

// Place implements state.Letters.
func (q Letters) Place() string { return "stream " + q.stream() }

// PlaceID implements state.Letters.
func (q Letters) PlaceID() string { return state.InStream + q.stream() }

func (q Letters) stream() string { return q.Store.Broker.DeadLetterStream }

// root begins each subject. No topic begins with __, so no event can pass for a letter.
func (q Letters) root() string { return "__walferry." + q.stream() + "." }

func (q Letters) subject(rest string) string {
	return q.root() + "v1." + token(q.Store.Broker.Database) + "." + rest
}

// birthSubject is that of the key of the bucket which says when the first stream of letters was created.
func (q Letters) birthSubject() string { return q.Store.subject("letters", q.stream()) }

// onlyNew returns the headers of a message that must be the first of its subject.
func onlyNew() nats.Header { return nats.Header{jetstream.ExpectedLastSubjSeqHeader: {"0"}} }

func unlessThere(err error) error {
	if natsbroker.Code(err) == jetstream.JSErrCodeStreamWrongLastSequence {
		return nil
	}
	return err
}

// ensure returns the stream of the letters. It creates that and the bucket if they are missing.
func (q Letters) ensure(ctx context.Context, c *natsbroker.Conn, created func(place string)) (*jetstream.StreamInfo, error) {
	if _, err := q.Store.ensure(ctx, c, created); err != nil {
		return nil, err
	}
	info, err := ensure(ctx, c, q.Place(), created, jetstream.StreamConfig{Name: q.stream(), Description: "Dead letters of walferry", Subjects: []string{q.root() + ">"}})
	if err != nil {
		return nil, err
	}
	_, err = c.Put(ctx, q.birthSubject(), onlyNew(), birthOf(info))
	return info, unlessThere(err)
}

func birthOf(stream *jetstream.StreamInfo) []byte {
	return stream.Created.UTC().AppendFormat(nil, time.RFC3339Nano)
}

// Expired implements state.Expiring. It also changes if the stream was deleted.
func (q Letters) Expired(ctx context.Context) (gone int64, err error) {
	err = q.Store.with(ctx, func(c *natsbroker.Conn) error {
		info, err := c.Info(ctx, q.stream())
		if err != nil {
			return err
		}
		birth, err := c.Last(ctx, q.Store.bucket(), q.birthSubject())
		switch {
		case err != nil && natsbroker.Code(err) != jetstream.JSErrCodeStreamNotFound:
			return err
		case info == nil && birth != nil:
			gone = -1
		case info != nil:
			purged, _, err := q.purged(ctx, c)
			if err != nil {
				return err
			}
			gone = int64(info.State.LastSeq-info.State.Msgs) - purged
			if birth != nil && !slices.Equal(birth.Data, birthOf(info)) {
				gone += info.Created.UnixMicro()
			}
		}
		return nil
	})
	return gone, err
}

// Version implements state.Letters.
func (q Letters) Version(ctx context.Context) (version string, err error) {
	err = q.Store.with(ctx, func(c *natsbroker.Conn) error {
		info, err := c.Info(ctx, q.stream())
		if err != nil || info == nil {
			return err
		}
		last, err := c.Last(ctx, q.stream(), q.subject("log.>"))
		if last != nil {
			version = fmt.Sprintf("%s %d %d", birthOf(info), last.Sequence, info.State.LastSeq-info.State.Msgs)
		}
		return err
	})
	return version, err
}

// headerParts is the header of a letter with further parts. Its value is RUN and their number.
const headerParts = "walferry-parts"

// room returns how many bytes of a letter, or of a list of closed ones, go into one message.
func room(c *natsbroker.Conn, stream *jetstream.StreamInfo) int {
	const headers = 512
	limit := min(c.MaxPayload(), 1<<20)
	if stream.Config.MaxMsgSize > 0 {
		limit = min(limit, int(stream.Config.MaxMsgSize))
	}
	return max(limit-headers, headers)
}

// Writer implements state.Letters.
func (q Letters) Writer() state.LetterWriter { return &letterWriter{Letters: q} }

type letterWriter struct {
	Letters
	conn *natsbroker.Conn // nil before the first letter
	room int
}

// Add stores the letter before it returns.
func (w *letterWriter) Add(ctx context.Context, beside sink.Sink, l *state.Letter, _ time.Time, done func(error)) error {
	store := func() error {
		if err := w.add(ctx, l); err != nil {
			w.Close()
			return fmt.Errorf("add dead letter %s to %s: %w", l.Position, w.Place(), err)
		}
		return nil
	}
	return state.AddBeside(ctx, beside, store, done)
}

func (w *letterWriter) add(ctx context.Context, l *state.Letter) (err error) {
	if w.conn == nil {
		if w.conn, err = w.Store.Broker.Connect(ctx); err != nil {
			return err
		}
		info, err := w.ensure(ctx, w.conn, w.Store.logCreated)
		if err != nil {
			return err
		}
		w.room = room(w.conn, info)
	}
	data, err := encodeLetter(l)
	if err != nil {
		return err
	}
	subject, header, parts := w.subject("log.letter."+nameOf(l)), onlyNew(), slices.Collect(slices.Chunk(data, w.room))
	if len(parts) > 1 {
		if there, err := w.conn.Last(ctx, w.stream(), subject); there != nil || err != nil {
			return err
		}
		run := rand.Text()
		for i, part := range parts[1:] { // first, so that a letter is complete as soon as it is there
			if _, err := w.conn.Put(ctx, w.subject("part."+run+"."+strconv.Itoa(i)), nil, part); err != nil {
				return err
			}
		}
		header.Set(headerParts, run+" "+strconv.Itoa(len(parts)-1))
	}
	_, err = w.conn.Put(ctx, subject, header, parts[0])
	return unlessThere(err)
}

func (w *letterWriter) Close() {
	if w.conn != nil {
		w.conn.Close()
		w.conn = nil
	}
}

// Retry implements state.Letters. After a crash between an event and the closing of its letter, the next retry sends the event again.
func (q Letters) Retry(ctx context.Context, systemID string, cfg broker.Config) (state.Retry, error) {
	c, err := q.Store.Broker.Connect(ctx)
	if err != nil {
		return nil, err
	}
	r := &retry{letters: q, fence: fence{Conn: c, subject: q.subject("retry." + token(systemID))}}
	info, err := q.ensure(ctx, c, q.Store.logCreated)
	if err == nil {
		r.room, err = room(c, info), r.fence.claim(ctx)
	}
	if err == nil {
		r.sink, err = q.Store.Broker.Open(ctx, cfg)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return r, nil
}

type retry struct {
	letters Letters
	fence   fence
	sink    sink.Sink
	room    int
	closing [][]byte // the messages that the next Commit writes
}

func (r *retry) Sink() sink.Sink { return r.sink }

func (r *retry) Resolve(_ context.Context, l *state.Letter, how state.Outcome) error {
	line := nameOf(l) + " " + string(how) + "\n"
	if n := len(r.closing); n == 0 || len(r.closing[n-1])+len(line) > r.room {
		r.closing = append(r.closing, nil)
	}
	last := &r.closing[len(r.closing)-1]
	*last = append(*last, line...)
	return nil
}

func (r *retry) Commit(ctx context.Context) error {
	if err := r.sink.Flush(ctx); err != nil {
		return err
	}
	for ; len(r.closing) > 0; r.closing = r.closing[1:] {
		if err := r.fence.put(ctx, r.letters.subject("log.closed"), nats.Header{}, r.closing[0]); err != nil {
			return fmt.Errorf("close dead letters in %s: %w", r.letters.Place(), err)
		}
	}
	return nil
}

func (r *retry) Close(context.Context) {
	r.sink.Close()
	r.fence.Close()
}
