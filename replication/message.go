package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pgoutput"
)

// Message is one message from the walsender. It and its Data are valid only until the next Stream.Receive.
type Message struct {
	// Data is a pgoutput message, or nil in a keepalive.
	Data []byte
	// WALEnd is the end of the last WAL record that the server has decoded. It is set only in a keepalive.
	WALEnd event.LSN
	// At is when the message was read from the network. Messages that arrived together have the same time, which saves clock readings.
	At time.Time
}

// Keepalive reports whether the message carries no data.
func (m *Message) Keepalive() bool { return m.Data == nil }

// OnLargeMessage makes Receive pass messages larger than the read buffer to f in parts, so that they need not fit in memory. The rest argument is the
// number of bytes still to come. The result of f for the last part becomes Message.Data, and must not be empty.
func (s *Stream) OnLargeMessage(f func(part []byte, rest int) []byte) {
	s.onLarge, s.frames.parts = f, true
}

// Receive returns the next message. It fails with ErrInterrupted after Interrupt, ErrStreamEnded at a normal end, and ErrPaused if this
// process stalled beyond wal_sender_timeout. If the server reports skipping the publication, the error is a *hint.Error. Other errors come
// from the server or the network.
func (s *Stream) Receive() (*Message, error) {
	for {
		first := s.frames.rest == 0 // true if a new message starts, false if a split message continues
		kind, body, err := s.frames.next()
		switch {
		case err == nil && s.lapsed(s.frames.last):
			err = ErrPaused
		case err == nil && (!first || s.frames.rest > 0):
			if err = s.part(body, first); err == nil && s.frames.rest == 0 {
				return &s.message, nil
			}
		case err == nil && kind == 'd': // CopyData
			return s.parse(body)
		case err == nil:
			err = s.control(kind, body)
		case errors.Is(err, os.ErrDeadlineExceeded):
			return nil, ErrInterrupted
		}
		if err != nil {
			return nil, fmt.Errorf("read from slot %q: %w", s.cfg.Slot, err)
		}
	}
}

// More reports whether the next Receive returns without a read from the network.
func (s *Stream) More() bool { return s.frames.more() }

// part passes one part of a large message to the OnLargeMessage callback. It strips the XLogData header from the first part.
func (s *Stream) part(b []byte, first bool) error {
	if first {
		m, err := s.parse(b)
		if err != nil {
			return err
		}
		b = m.Data
	}
	s.message.Data, s.message.At = s.onLarge(b, s.frames.rest), s.frames.last
	return nil
}

// parse decodes an XLogData or keepalive message (Postgres documentation, "Streaming Replication Protocol").
func (s *Stream) parse(b []byte) (*Message, error) {
	const xLogData, keepalive = 25, 18 // header sizes in bytes
	switch {
	case len(b) > xLogData && b[0] == pglogrepl.XLogDataByteID:
		s.message = Message{Data: b[xLogData:], At: s.frames.last}
		s.sent = int64(binary.BigEndian.Uint64(b[17:]))
	case len(b) == keepalive && b[0] == pglogrepl.PrimaryKeepaliveMessageByteID:
		s.message = Message{WALEnd: event.LSN(binary.BigEndian.Uint64(b[1:])), At: s.frames.last}
		if b[17] != 0 {
			s.asked.Store(true)
		}
	default:
		return nil, &MalformedError{Size: len(b)}
	}
	return &s.message, nil
}

// control handles protocol messages other than CopyData, such as errors, notices and the end of the stream.
func (s *Stream) control(kind byte, body []byte) error {
	switch kind {
	case 'E', 'N': // ErrorResponse and NoticeResponse have the same format
		var m pgproto3.ErrorResponse
		if err := m.Decode(body); err != nil {
			return &MalformedError{Size: len(body)}
		}
		if kind == 'E' {
			return s.serverError(pgconn.ErrorResponseToPgError(&m))
		}
		// Postgres 18 only warns when it skips a missing publication, although events are lost (pgoutput.c, LoadPublications). Other warnings share
		// the SQLSTATE and the message may be localized, so match on the source file too.
		if m.Code == pgerrcode.ObjectNotInPrerequisiteState && m.File == "pgoutput.c" {
			return hint.OlderSlot("the server skips the publication, because it did not exist when this WAL was written")
		}
		return nil
	case 'S': // ParameterStatus: the server has reloaded its configuration
		return nil
	case 'c', 'C', 'Z': // CopyDone, CommandComplete, ReadyForQuery
		return ErrStreamEnded
	}
	return fmt.Errorf("unexpected message %q in a replication stream", kind)
}

// SetCommitTime tells the stream when the current transaction was committed, by the server's clock.
func (s *Stream) SetCommitTime(commit time.Time) { s.commit.Store(commit.UnixMicro() - pgoutput.Epoch) }

// MaxReadDelay returns how long the next read may be delayed to let more data accumulate. It is 0 when we are caught up. During a backlog it is an
// eighth of the lag, which bounds the added latency. The lag is the time from a transaction's commit until the server sent it, by the server's clock.
func (s *Stream) MaxReadDelay() time.Duration {
	const backlog = 10 * time.Millisecond
	if lag := time.Duration(s.sent-s.commit.Load()) * time.Microsecond; lag >= backlog {
		return lag / 8
	}
	return 0
}

// ServerError is an ERROR that ended the stream. Everything that was received before it is valid, and the slot is free.
type ServerError struct {
	Change event.LSN // LSN of the change that the server could not send, as in the server log; 0 if unknown
	Err    *pgconn.PgError
}

func (e *ServerError) Error() string {
	if e.Change == 0 {
		return e.Err.Error()
	}
	return fmt.Sprintf("the server cannot send the change at %s: %v", e.Change, e.Err)
}

func (e *ServerError) Unwrap() error { return e.Err }

// serverError redacts a Postgres error, and wraps it in a *ServerError if its severity is ERROR. A FATAL error also ends the connection.
func (s *Stream) serverError(err *pgconn.PgError) error {
	if err.SeverityUnlocalized != "ERROR" {
		return Redact(err)
	}
	return &ServerError{failedChange(err.Where, s.cfg.Slot), Redact(err)}
}

var lsnPattern = regexp.MustCompile(`\b[0-9A-F]{1,8}/[0-9A-F]{1,8}\b`)

// failedChange extracts the LSN of the failed change from a Postgres error's CONTEXT (logical.c, output_plugin_error_callback). It finds the right
// line by the slot name, because the wording may be localized and other lines may quote user data.
func failedChange(where, slot string) event.LSN {
	for line := range strings.Lines(where) {
		if strings.Contains(line, slot) && strings.Contains(line, "pgoutput") {
			lsn, _ := event.ParseLSN(lsnPattern.FindString(line)) // 0 if the line contains no LSN
			return lsn
		}
	}
	return 0
}

// CannotSend reports whether the server failed because of the data it has to send, in which case a retry fails too. The causes are a character
// without a UTF-8 equivalent, an oversized value, or corrupt data.
func CannotSend(err error) bool {
	return match.SQLClass(pgerrcode.DataException, pgerrcode.ProgramLimitExceeded, pgerrcode.InternalError)(err)
}

// Redact removes message, detail and context from a data exception (SQLSTATE class 22), because they may quote user data.
func Redact(err *pgconn.PgError) *pgconn.PgError {
	if match.SQLClass(pgerrcode.DataException)(err) {
		err.Message, err.Detail, err.Where = "data exception, its text is withheld because it may quote data", "", ""
	}
	return err
}
