package natsstate

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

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
