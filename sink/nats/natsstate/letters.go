package natsstate

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/route"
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
		expired, info, err := q.countExpired(ctx, c)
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
			gone = expired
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
			version = fmt.Sprintf("%s %d %d", birthOf(info), last.Sequence, deletedFrom(info))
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

// nameLength is that of the name of a letter.
const nameLength = 32

// nameOf says which event l is. The position alone is not enough: a restored server uses positions again.
func nameOf(l *state.Letter) string {
	return state.Hash([]byte(l.Position.String() + "\x00" + l.Where + "\x00" + l.ID))[:nameLength]
}

// details are the fields of a letter besides its WAL. Those that may have any bytes are in base64.
type details struct {
	Position  string        `json:"position"`
	XID       uint32        `json:"xid"`
	Committed time.Time     `json:"committed"`
	Kind      route.Kind    `json:"kind"`
	Where     []byte        `json:"source"`
	ID        []byte        `json:"id"`
	Reason    []byte        `json:"reason"`
	IDHash    string        `json:"id_sha256,omitempty"`
	KeyHash   string        `json:"key_sha256,omitempty"`
	Columns   []string      `json:"columns"`
	Types     []decode.Type `json:"types"`
}

// encodeLetter returns a line of JSON with the details of l, followed by its WAL.
func encodeLetter(l *state.Letter) ([]byte, error) {
	line, err := json.Marshal(details{
		l.Position.String(), l.XID, l.Committed.UTC(), l.Kind, []byte(l.Where), []byte(l.ID), []byte(l.Reason), l.IDHash, l.KeyHash, l.Columns, l.Types,
	})
	return slices.Concat(line, []byte("\n"), l.WAL), err
}

// decodeLetter leaves empty what cannot be read. A retry then says why the letter stays open.
func decodeLetter(data []byte) *state.Letter {
	var d details
	line, wal, _ := bytes.Cut(data, []byte("\n"))
	_ = json.Unmarshal(line, &d)
	at, _ := event.ParsePosition(d.Position)
	return &state.Letter{
		Position: at, XID: d.XID, Committed: d.Committed, Kind: d.Kind, Where: string(d.Where), ID: string(d.ID), Reason: string(d.Reason),
		IDHash: d.IDHash, KeyHash: d.KeyHash, Columns: d.Columns, Types: d.Types, WAL: wal,
	}
}

// Scan implements state.Letters.
func (q Letters) Scan(ctx context.Context, visit func(*state.Letter) error) error {
	return q.Store.with(ctx, func(c *natsbroker.Conn) error {
		return q.scan(ctx, c, func(_ *natsbroker.Message, l *state.Letter) error { return visit(l) })
	})
}

// scan is Scan, and passes the first message of each letter too.
func (q Letters) scan(ctx context.Context, c *natsbroker.Conn, visit func(*natsbroker.Message, *state.Letter) error) error {
	info, err := c.Info(ctx, q.stream())
	if err != nil || info == nil || info.State.Msgs == 0 {
		return err
	}
	closed := spill.NewTable(nameLength+1, nameLength)
	defer closed.Close()
	if err := q.readClosed(ctx, c, info, closed); err != nil {
		return err
	}
	return c.Scan(ctx, info, natsbroker.Span{Filter: q.subject("log.letter.*"), To: info.State.LastSeq}, func(m *natsbroker.Message) error {
		l, err := q.complete(ctx, c, m)
		if err != nil {
			return err
		}
		l.Database, l.Time = q.Database, m.Time.UTC()
		if added, err := time.Parse(time.RFC3339Nano, m.Header.Get(headerAdded)); err == nil {
			l.Time = added
		}
		how, err := closed.First([]byte(nameOf(l)))
		if err != nil {
			return err
		}
		if how != nil {
			l.Outcome = outcomes()[how[0]]
		}
		return visit(m, l)
	})
}

func outcomes() []state.Outcome {
	return []state.Outcome{state.Published, state.Superseded, state.Discarded}
}

// readClosed adds the name of each closed letter to a table, with its index in outcomes.
func (q Letters) readClosed(ctx context.Context, c *natsbroker.Conn, stream *jetstream.StreamInfo, closed *spill.Table) error {
	return c.Scan(ctx, stream, natsbroker.Span{Filter: q.subject("log.closed"), To: stream.State.LastSeq}, func(m *natsbroker.Message) error {
		for line := range strings.Lines(string(m.Data)) {
			name, how, _ := strings.Cut(strings.TrimSpace(line), " ")
			if i := slices.Index(outcomes(), state.Outcome(how)); i >= 0 && len(name) == nameLength {
				if err := closed.Add([]byte(name), []byte{byte(i)}); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// complete returns a letter with all its parts, unless these exceed the limit. If one was deleted, the letter has no WAL.
func (q Letters) complete(ctx context.Context, c *natsbroker.Conn, m *natsbroker.Message) (*state.Letter, error) {
	data := m.Data
	subjects := slices.Collect(q.partSubjects(m))
	leastSize := len(subjects) * len(m.Data) // only the last part is shorter than the first
	for _, subject := range subjects {
		details := bytes.IndexByte(data, '\n') + 1
		hasHead := details > 0 && len(data) >= details+state.HeadBytes
		if hasHead && q.Limit.Exceeded(leastSize-details) {
			l := decodeLetter(data)
			l.SkipEvent()
			return l, nil
		}
		part, err := c.Last(ctx, q.stream(), subject)
		if err != nil {
			return nil, fmt.Errorf("read a dead letter: %w", err)
		}
		if part == nil {
			line, _, _ := bytes.Cut(data, []byte("\n"))
			return decodeLetter(line), nil
		}
		data = append(data, part.Data...)
	}
	return decodeLetter(data), nil
}

// partSubjects yields the subjects of the further parts of a letter.
func (q Letters) partSubjects(m *natsbroker.Message) iter.Seq[string] {
	return func(yield func(string) bool) {
		run, count, _ := strings.Cut(m.Header.Get(headerParts), " ")
		n, _ := strconv.Atoi(count) // 0 without parts
		for i := range n {
			if !yield(q.subject("part." + token(run) + "." + strconv.Itoa(i))) {
				return
			}
		}
	}
}
