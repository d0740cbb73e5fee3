// Package file writes events to a file or to standard output, as NDJSON: one JSON object on each line.
//
// An event is confirmed after fsync, so it survives a crash of the machine. One fsync covers everything that was written since the one
// before. If walferry is killed, the file may end with events that were not confirmed; the next session writes them again, as after any
// crash. The last line may then be incomplete. Open removes it.
//
// A pipe or a terminal has no fsync: an event is confirmed when it is written, and lost if the reader dies before it has read it.
package file

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

// Sink implements sink.Sink.
type Sink struct {
	cfg     sink.Config
	out     output
	router  *route.Router
	message route.Message // scratch space for the event that is being published
	line    bytes.Buffer  // JSON encoding of the event that is being published
	closed  bool          // Close was called

	work     chan struct{} // signals that there are lines to write
	progress chan struct{} // signals that events were written or have failed, which frees buffer space
	ended    chan struct{} // closed when the writer goroutine exits
	calls    chan struct{} // a lock that serializes done callbacks; not a mutex, because a callback may block
	lastAck  atomic.Pointer[time.Time]

	mu       sync.Mutex  // guards the following
	lines    []byte      // encoded events that are not written yet
	events   []published // events whose done callback has not run yet, in order
	buffered int         // total size of the pending events' JSON lines, in bytes
	failed   error
}

// published is an event that Publish has accepted and whose done callback has not run yet.
type published struct {
	topic string
	bytes int // total size of key, value and header values
	at    time.Time
	done  func(error)
}

// output is the destination of the JSON lines, with functions to sync and close it.
type output struct {
	io.Writer
	sync, close func() error
}

var _ sink.Sink = (*Sink)(nil)

func start(out output, cfg sink.Config) *Sink {
	cfg.Route.PositionHeader = "" // no position header is needed: each JSON line has a position field
	s := &Sink{
		cfg: cfg, out: out, router: route.New(cfg.Route),
		work: make(chan struct{}, 1), progress: make(chan struct{}, 1), ended: make(chan struct{}), calls: make(chan struct{}, 1),
	}
	go s.write()
	return s
}

// Publish implements sink.Sink.
func (s *Sink) Publish(ctx context.Context, ev *decode.Event, at time.Time, done func(error)) error {
	if err := s.router.Fill(ctx, &s.message, ev); err != nil {
		return err
	}
	if err := encode(&s.line, &s.message, ev); err != nil {
		return err
	}
	for {
		added, err := s.add(published{s.message.Topic, len(s.message.Buffer), at, done})
		if added || err != nil {
			return err
		}
		select {
		case <-s.progress:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// add queues an event and its JSON line, s.line, for writing. It returns false if the buffer is full or the Sink has failed.
func (s *Sink) add(event published) (added bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed != nil || len(s.events) > 0 && s.buffered+s.line.Len() > s.cfg.MaxBuffered {
		return false, s.failed
	}
	s.lines = append(s.lines, s.line.Bytes()...)
	s.events = append(s.events, event)
	s.buffered += s.line.Len()
	signal(s.work)
	return true, nil
}

// signal sends on c without blocking. If a signal is already pending, it does nothing.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// write is the writer goroutine. It writes and syncs the queued lines in batches until Close, while Publish queues more.
func (s *Sink) write() {
	defer close(s.ended)
	defer func() { _ = s.out.close() }() // a close error is harmless: all confirmed events are already synced
	var lines []byte
	for range s.work {
		s.mu.Lock()
		lines, s.lines = s.lines, lines[:0]
		events := len(s.events)
		s.mu.Unlock()
		if len(lines) == 0 { // the previous batch already included the lines that caused this wake-up
			continue
		}
		_, err := s.out.Write(lines)
		if err == nil {
			err = s.out.sync()
		}
		if err != nil {
			err = &Error{err}
		}
		now := time.Now()
		s.lastAck.Store(&now)
		s.end(events, len(lines), err)
	}
}

// end runs the done callbacks of the given number of oldest events, and frees their bytes in the buffer. An error fails all pending events.
func (s *Sink) end(events, bytes int, err error) {
	s.calls <- struct{}{}
	defer func() { <-s.calls }()
	s.mu.Lock()
	if err != nil && s.failed == nil {
		s.failed, events, s.lines = err, len(s.events), nil
	}
	ended := s.events[:min(events, len(s.events))] // empty if Close abandoned the events during the write
	s.mu.Unlock()
	for _, e := range ended {
		if err == nil && s.cfg.Observe != nil {
			s.cfg.Observe(e.topic, e.bytes, s.LastAck().Sub(e.at))
		}
		e.done(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events = slices.Delete(s.events, 0, len(ended))
	s.buffered -= bytes
	signal(s.progress)
}

// FlushLinger implements sink.Sink. There is nothing to do: lines are written immediately.
func (s *Sink) FlushLinger() {}

// Flush implements sink.Sink.
func (s *Sink) Flush(ctx context.Context) error {
	for {
		s.mu.Lock()
		pending, failed := len(s.events), s.failed
		s.mu.Unlock()
		if pending == 0 {
			return failed
		}
		select {
		case <-s.progress:
		case <-ctx.Done():
			return fmt.Errorf("wait until events are written: %w", context.Cause(ctx))
		}
	}
}

// Failed implements sink.Sink.
func (s *Sink) Failed() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed
}

// LastAck implements sink.Sink.
func (s *Sink) LastAck() time.Time {
	if at := s.lastAck.Load(); at != nil {
		return *at
	}
	return time.Now()
}

var errClosed = errors.New("the sink was closed before the event was written")

// closeTimeout limits how long Close waits for the writer goroutine. A write to an unread pipe or a hung disk cannot be interrupted.
const closeTimeout = time.Second

// Close implements sink.Sink. It waits up to closeTimeout for pending events to be written, and fails those that remain.
func (s *Sink) Close() {
	if s.closed {
		return
	}
	s.closed = true
	close(s.work)
	select {
	case <-s.ended:
	case <-time.After(closeTimeout):
		s.end(0, 0, &Error{errClosed})
	}
}

// line is the JSON form of an event. A key or value that is not valid UTF-8 goes into key_base64 or value_base64 instead.
type line struct {
	Position  string            `json:"position,omitempty"`
	Committed time.Time         `json:"committed,omitzero"`
	Topic     string            `json:"topic"`
	Partition *int32            `json:"partition,omitempty"` // only if the event names it
	Timestamp time.Time         `json:"timestamp,omitzero"`  // only if the event has a time of its own
	Key       *string           `json:"key,omitempty"`
	KeyBase64 []byte            `json:"key_base64,omitempty"`
	Headers   map[string]string `json:"headers"`
	// Typed and Properties appear where a command shows a message for RabbitMQ.
	Typed      []string          `json:"typed_headers,omitempty"`
	Properties map[string]string `json:"properties,omitempty"`
	// Value is null for a tombstone.
	Value       *string `json:"value"`
	ValueBase64 []byte  `json:"value_base64,omitempty"`
}

// lineStarts are the ways in which a line begins. A row that was read from its table has no position, and may have no commit time.
var lineStarts = []string{`{"position":"`, `{"committed":"`, `{"topic":"`}

// encode replaces the content of buffer with the event, encoded as one line of JSON.
func encode(buffer *bytes.Buffer, m *route.Message, ev *decode.Event) error {
	out := line{Committed: ev.Committed.UTC(), Topic: m.Topic, Headers: make(map[string]string, len(m.Headers))}
	out.Typed, out.Properties = m.Typed, m.Properties
	if ev.Position.InWAL() {
		out.Position = ev.Position.String()
	}
	if m.Partition != route.AnyPartition {
		out.Partition = &m.Partition
	}
	if !m.Time.Equal(ev.Committed) {
		out.Timestamp = m.Time.UTC()
	}
	if m.Key != nil {
		out.Key, out.KeyBase64 = text(m.Key)
	}
	if m.Value != nil {
		out.Value, out.ValueBase64 = text(m.Value)
	}
	for _, h := range m.Headers {
		out.Headers[h.Key] = string(h.Value)
	}
	buffer.Reset()
	encoder := json.NewEncoder(buffer)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(&out)
	if encoded := buffer.Bytes(); slices.ContainsFunc(encoded, mayBeginControl) { // lines are read in terminals too
		escaped := quote.JSON(string(encoded))
		buffer.Reset()
		buffer.WriteString(escaped)
	}
	return err
}

// mayBeginControl reports whether b is the first byte of a character that quote.JSON escapes.
func mayBeginControl(b byte) bool {
	return b >= 0x7f && (b == 0x7f || b == 0xc2 || b == 0xd8 || b == 0xe2)
}

// text returns b as a string if it is valid UTF-8, and as bytes otherwise.
func text(b []byte) (*string, []byte) {
	if !utf8.Valid(b) {
		return nil, b
	}
	s := string(b)
	return &s, nil
}
