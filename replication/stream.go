package replication

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/pgoutput"
)

// Config says which stream to open.
type Config struct {
	Conn pg.Target
	Slot string
	// Copy, if not "", is the name of a temporary copy of the slot. Open creates the copy, StartAt streams from it, and Postgres drops it when
	// the connection ends. The slot itself does not change, and may be in use.
	Copy        string
	Publication string
	Tables      []Table // the tables that the publication must include
	LocalOnly   bool    // leave out changes with a replication origin, such as the rows that a subscription writes
	ReadBuffer  int     // size in bytes; 0 selects the default, the constant ReadBuffer
	// Start is the LSN to start at if it is after the slot's confirmed_flush_lsn. It is ignored unless the server wrote that LSN on Timeline.
	Start    event.LSN
	Timeline uint32
}

// Stream is an open logical replication stream. It holds the slot until it ends.
// One goroutine calls Receive, and one runs Feedback, which writes. Any goroutine may call Interrupt and SetCommitTime.
type Stream struct {
	Server      Server
	Publication *Publication
	Timelines   Timelines
	Confirmed   event.LSN // confirmed_flush_lsn when the stream started
	WALEnd      event.LSN // pg_current_wal_insert_lsn() when the stream started
	// Start is the LSN at which streaming started, at or after Confirmed. For a temporary slot copy that is not streaming yet, it is the
	// earliest LSN that StartAt accepts.
	Start event.LSN
	// Commits says when an event may be published.
	Commits *Commits

	cfg     Config
	conn    *pgconn.PgConn
	pid     string
	frames  *frames
	paced   *paced // nil if reads are not paced
	message Message
	onLarge func(part []byte, rest int) []byte
	updated atomic.Pointer[time.Time] // when the last status update was written
	commit  atomic.Int64              // time of the current transaction's commit, in microseconds since 2000 by the server's clock
	sent    int64                     // when the server sent the last XLogData message, in microseconds since 2000
	asked   atomic.Bool               // the server has asked for a status update
	doubted atomic.Bool               // the server may have crashed, which a status update reveals while nobody reads
	slot    atomic.Pointer[Slot]      // the slot's state at Watch's latest poll
}

var (
	// ErrStreamEnded says that the stream no longer holds the slot. Usually the server is shutting down.
	ErrStreamEnded = errors.New("the server ended the stream")
	// ErrPaused means that this process was paused for longer than wal_sender_timeout. Another instance may hold the slot by now, so any messages
	// that are still buffered must not be published.
	ErrPaused = errors.New("this process stood still for longer than wal_sender_timeout: another may have the slot")
	// ErrInterrupted is returned by Receive after a call to Interrupt. The stream remains usable.
	ErrInterrupted = errors.New("receive was interrupted")
)

// Open checks the server, the publication and the slot over sql. Then it starts to stream, unless Config.Copy is set.
// It fails with *hint.Error, *SlotLostError, ErrNoSlot, a *pgconn.PgError (55006: the slot is in use) or a network error.
func Open(ctx context.Context, cfg Config, sql *pgx.Conn) (*Stream, error) {
	server, err := ReadServer(ctx, sql)
	if err != nil {
		return nil, err
	}
	publication, err := CheckPublication(ctx, sql, cfg.Publication, cfg.Tables)
	if err != nil {
		return nil, err
	}
	slot, err := ReadSlot(ctx, sql, cfg.Slot)
	if err != nil {
		return nil, err
	}
	if err := slot.Check(server.Database); err != nil {
		return nil, err
	}
	if !cfg.LocalOnly {
		publication.Membership[replicatedKey] = "yes"
	} else if err := server.CheckLocalOnly(); err != nil {
		return nil, err
	}
	cfg.ReadBuffer = cmp.Or(cfg.ReadBuffer, ReadBuffer)
	s := &Stream{cfg: cfg, Server: server, Publication: publication, WALEnd: slot.SnapshotLSN}
	if err := s.connect(ctx); err != nil {
		return nil, err
	}
	s.Commits = &Commits{application: s.conn.ParameterStatus("application_name"), pool: newPool()}
	s.Commits.seeList(slot.standbyNames)
	if cfg.Copy != "" {
		err = s.copySlot(ctx)
	} else {
		err = s.start(ctx, sql)
	}
	if err != nil {
		s.Close(ctx)
		return nil, err
	}
	return s, nil
}

// connect opens the replication connection. pgconn reads through s.frames, which keeps replication messages out of pgconn's own buffer.
func (s *Stream) connect(ctx context.Context) error {
	cfg := s.cfg.Conn.Copy()
	cfg.DialFunc = s.dial
	cfg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		s.frames = newFrames(r, s.cfg.ReadBuffer)
		return pgproto3.NewFrontend(s.frames, w)
	}
	w, err := connectWalsender(ctx, cfg, "walferry/"+s.cfg.Slot, nil, s.Server)
	s.conn, s.pid, s.Timelines = w.conn, w.pid, w.timelines
	return err
}

// dial opens a connection with paced reads and a TCP user timeout of two thirds of wal_sender_timeout. We send a status update at least every third
// of wal_sender_timeout. So after a network failure, our side closes before the server can give the slot to another instance.
func (s *Stream) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := s.cfg.Conn.DialFunc(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	setUserTimeout(conn, s.Server.SenderTimeout*2/3)
	conn = PaceReads(conn, s.cfg.ReadBuffer, s.MaxReadDelay)
	s.paced, _ = conn.(*paced) // pgconn may try several hosts, and uses the last connection
	return conn, nil
}

// start starts to stream, and checks that this session holds the slot.
func (s *Stream) start(ctx context.Context, sql *pgx.Conn) error {
	if err := checkFree(ctx, sql, s.cfg.Slot); err != nil {
		return err
	}
	from := s.cfg.Start
	if s.cfg.Timeline != s.Timelines.Of(from) {
		from = 0
	}
	err := s.StartAt(ctx, from)
	// Read the slot again. Until START_REPLICATION succeeded, another session could hold the slot and move it.
	slot, readErr := ReadSlot(ctx, sql, s.cfg.Slot)
	switch {
	case errors.Is(readErr, ErrNoSlot): // it was dropped a moment ago, which SQLSTATE 42704 does not tell from a missing publication
		return readErr
	case err != nil && readErr == nil:
		return cmp.Or(slot.Check(s.Server.Database), err) // slot.Check explains the failure better than SQLSTATE 55000 does
	case err != nil || readErr != nil:
		return cmp.Or(err, readErr)
	}
	s.Confirmed, s.WALEnd = slot.ConfirmedFlush, slot.SnapshotLSN
	s.Start = max(s.Confirmed, from)
	switch {
	case slot.ActivePID != "" && !s.holds(slot): // if the slot has no holder at all, our walsender has failed, and Receive reports why
		return s.notHeld()
	case s.lapsed(time.Now()):
		return fmt.Errorf("slot %q: %w", s.cfg.Slot, ErrPaused)
	}
	return nil
}

// StartAt starts streaming the transactions with a commit LSN >= from, and sets s.Start. It rejects an LSN before s.Start, because the
// server would silently start at s.Start instead. It requests pgoutput protocol 1, so the server sends only committed transactions,
// each in one piece (docs/adr/0001).
func (s *Stream) StartAt(ctx context.Context, from event.LSN) error {
	if from < s.Start {
		return fmt.Errorf("slot %q has nothing before %s, and %s was asked for", s.cfg.Slot, s.Start, from)
	}
	s.Start = from
	var args []string
	for _, option := range s.PluginOptions() {
		args = append(args, option[0]+" "+pg.QuoteLiteral(option[1]))
	}
	now := time.Now()
	s.updated.Store(&now) // the server expects the first status update within wal_sender_timeout from here
	options := pglogrepl.StartReplicationOptions{Mode: pglogrepl.LogicalReplication, PluginArgs: args}
	if err := pglogrepl.StartReplication(ctx, s.conn, pg.QuoteIdentifier(s.cfg.Slot), pglogrepl.LSN(from), options); err != nil {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			err = fmt.Errorf("%w: %w", ErrNoStream, err)
		}
		return fmt.Errorf("start replication from slot %q: %w", s.cfg.Slot, err)
	}
	return nil
}

// PluginOptions returns the names and values of the options that the stream gives to pgoutput.
func (s *Stream) PluginOptions() [][2]string {
	options := [][2]string{{"proto_version", "1"}, {"publication_names", pg.QuoteIdentifier(s.cfg.Publication)}, {"messages", "true"}}
	if s.cfg.LocalOnly {
		options = append(options, [2]string{"origin", "none"})
	}
	return options
}

// CheckSlotHeld fails with ErrStreamEnded if the stream no longer holds the slot.
func (s *Stream) CheckSlotHeld(ctx context.Context, sql *pgx.Conn) error {
	slot, err := ReadSlot(ctx, sql, s.cfg.Slot)
	if errors.Is(err, ErrNoSlot) || err == nil && !s.holds(slot) { // the slot may be missing because sql reached another host of the DSN
		return s.notHeld()
	}
	return err
}

// checkSameServer fails with pg.ErrOtherServer if sql does not lead to the stream's server.
func (s *Stream) checkSameServer(ctx context.Context, sql *pgx.Conn) error {
	server, err := ReadServer(ctx, sql)
	if err == nil && !server.Same(&s.Server) {
		return pg.ErrOtherServer
	}
	return err
}

func (s *Stream) holds(slot *Slot) bool { return slot.ActivePID == s.PID() }

// PID returns the process ID of the stream's walsender, in the form of Slot.ActivePID.
func (s *Stream) PID() string { return s.pid }

func (s *Stream) notHeld() error {
	return fmt.Errorf("slot %q is not held by this session any more: %w", s.cfg.Slot, ErrStreamEnded)
}

// TerminalError returns the error with which the server ended a stream that has lost its slot. It discards messages until it finds that error, and
// returns ErrStreamEnded if there is none. The stream cannot be used afterwards.
func (s *Stream) TerminalError() error {
	s.setReadDeadline(time.Now().Add(time.Second))
	for {
		switch _, err := s.Receive(); {
		case errors.Is(err, ErrInterrupted):
			return s.notHeld()
		case err != nil:
			return err
		}
	}
}

// lapsed reports whether our last status update was older than wal_sender_timeout at the given time. Only then can the server have timed out the
// stream, since it received the update after we sent it. From then on, send refuses to write updates, so lapsed stays true.
func (s *Stream) lapsed(at time.Time) bool {
	timeout := s.Server.SenderTimeout
	return timeout > 0 && at.Sub(*s.updated.Load()) > timeout
}

// Lapsed reports whether the server may have given the slot to another instance by now: see ErrPaused.
func (s *Stream) Lapsed() bool { return s.lapsed(time.Now()) }

// Interrupt makes the current and every later Receive fail with ErrInterrupted
// until Resume. Nothing is lost: after Resume, Receive continues in the middle of a message.
func (s *Stream) Interrupt() { s.setReadDeadline(time.Unix(1, 0)) }

// Resume undoes Interrupt, so that Receive works again.
func (s *Stream) Resume() { s.setReadDeadline(time.Time{}) }

// Setting a deadline fails only on a closed connection. The error is ignored, because the next read or write fails too.
func (s *Stream) setReadDeadline(t time.Time) { _ = s.conn.Conn().SetReadDeadline(t) }

func (s *Stream) setWriteDeadline(t time.Time) { _ = s.conn.Conn().SetWriteDeadline(t) }

// send writes a standby status update.
//
// It bypasses pgconn's write buffer, which a pgconn goroutine may still be using after a failed Receive.
func (s *Stream) send(u update, timeout time.Duration) error {
	now := time.Now()
	if s.lapsed(now) {
		return fmt.Errorf("slot %q: %w", s.cfg.Slot, ErrPaused)
	}
	s.setWriteDeadline(now.Add(timeout))
	if _, err := s.conn.Conn().Write(u.encode(now)); err != nil {
		return fmt.Errorf("confirm %s to slot %q: %w", u.lsn, s.cfg.Slot, err)
	}
	s.updated.Store(&now)
	return nil
}

// Close ends the stream and releases the slot. It takes at most a second.
func (s *Stream) Close(ctx context.Context) { pg.Close(ctx, s.conn) }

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

// copySlot makes a temporary copy of the configured slot, and switches the stream to that copy.
func (s *Stream) copySlot(ctx context.Context) error {
	slot, name := s.cfg.Slot, s.cfg.Copy
	var results []*pgconn.Result
	var err error
	waiting, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	began := time.Now()
	poll(waiting, func() bool {
		results, err = s.conn.Exec(ctx, fmt.Sprintf(copySQL, pg.QuoteLiteral(slot), pg.QuoteLiteral(name), true)).ReadAll()
		nameIsTaken := sqlState(err) == pgerrcode.DuplicateObject // a killed process's slot exists until the server notices
		mayGetRoom := sqlState(err) == pgerrcode.ConfigurationLimitExceeded && time.Since(began) < roomTimeout
		return !nameIsTaken && !mayGetRoom
	})
	switch {
	case sqlState(err) == pgerrcode.DuplicateObject:
		return hint.Errorf("end it, or wait until the server notices that it is gone, which takes wal_sender_timeout: SELECT pid FROM pg_catalog.pg_stat_replication",
			"another process holds the copy %q of slot %q", name, slot)
	case sqlState(err) == pgerrcode.ConfigurationLimitExceeded:
		return hint.Errorf("raise max_replication_slots and restart Postgres, or drop a slot that nobody needs",
			"there is no room for a copy of slot %q: all replication slots are in use", slot)
	case err == nil:
		s.Start, err = event.ParseLSN(string(results[0].Rows[0][0]))
	}
	if err != nil {
		return fmt.Errorf("copy slot %q: %w", slot, err)
	}
	s.cfg.Slot = name
	return nil
}
