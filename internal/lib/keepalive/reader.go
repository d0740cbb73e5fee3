package keepalive

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"sync"
)

const (
	headerBytes = 5 // the type and the length of a message
	readyBytes  = headerBytes + 1

	readyForQuery = 'Z'
	// Postgres may send these three at any time.
	notice          = 'N'
	notification    = 'A'
	parameterStatus = 'S'
)

// reader passes on the messages of the server, except for the answers to a lone Sync. The answer to each other request
// has a message before its ReadyForQuery.
type reader struct {
	answered func() // is called for each ReadyForQuery that is passed on

	mu    sync.Mutex // guards the following
	from  *bufio.Reader
	ahead net.Buffers // what readAhead has read
	ready bool        // no answer has begun since the last ReadyForQuery
	rest  int64       // the bytes of the present message that are still to be passed on
}

func newReader(socket io.Reader, answered func()) *reader {
	return &reader{from: bufio.NewReaderSize(socket, 32<<10), answered: answered}
}

// Read can be called again after a timeout.
func (r *reader) Read(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.ahead) > 0 {
		n, _ := r.ahead.Read(p) // its end is not that of the connection
		return n, nil
	}
	return r.read(p)
}

const (
	// aheadBytes is enough to wake a proxy that waits for room in a socket with Linux's largest default buffer.
	aheadBytes = 2 << 20
	// maxAhead limits the memory, in parts of aheadBytes.
	maxAhead = 16
)

// readAhead receives more of an answer whose reader is busy elsewhere. A proxy also closes a connection to which it
// cannot write.
func (r *reader) readAhead() {
	if !r.mu.TryLock() {
		return
	}
	defer r.mu.Unlock()
	if r.ready || len(r.ahead) == maxAhead {
		return
	}
	part := make([]byte, aheadBytes)
	filled := 0
	for filled < len(part) && !r.ready {
		n, err := r.read(part[filled:])
		filled += n
		if err != nil { // Read meets it too
			break
		}
	}
	if filled > 0 {
		r.ahead = append(r.ahead, part[:filled])
	}
}

func (r *reader) read(p []byte) (int, error) {
	for r.rest == 0 {
		if err := r.nextMessage(); err != nil {
			return 0, err
		}
	}
	n, err := r.from.Read(p[:min(int64(len(p)), r.rest)])
	r.rest -= int64(n)
	return n, err
}

// nextMessage drops the next message, or sets rest to its size.
func (r *reader) nextMessage() error {
	header, err := r.from.Peek(headerBytes)
	if err != nil {
		return err
	}
	switch header[0] {
	case notice, notification, parameterStatus:
	case readyForQuery:
		if r.ready {
			return r.drop(readyBytes)
		}
		r.ready = true
		r.answered()
	default:
		r.ready = false
	}
	r.rest = max(headerBytes, 1+int64(binary.BigEndian.Uint32(header[1:]))) // pgx reports a length that is too small
	return nil
}

// drop discards n bytes, or none if it fails.
func (r *reader) drop(n int) error {
	if _, err := r.from.Peek(n); err != nil {
		return err
	}
	_, err := r.from.Discard(n)
	return err
}
