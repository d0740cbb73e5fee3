package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// frames splits the byte stream from Postgres into protocol messages. A returned message body is valid only until the next call.
//
// Until streaming begins, pgconn also reads through frames. It never gets bytes past its current message, so no replication data
// ends up in pgconn's own buffer.
type frames struct {
	r       io.Reader
	keep    int // normal size of buf in bytes; buf grows temporarily for a larger message
	buf     []byte
	at, end int  // buf[at:end] was read from the connection but not yet consumed
	rest    int  // remaining bytes of a message that is being consumed in parts
	parts   bool // if set, CopyData messages larger than the read buffer are returned in parts

	last    time.Time     // when data last arrived from the server
	waiting atomic.Bool   // true while a read is waiting for the server
	reads   atomic.Uint64 // number of reads that returned data
}

const (
	frameHeader = 5
	// ReadBuffer is the default size of the read buffer. It holds hundreds of messages, which makes the cost of each Read negligible.
	ReadBuffer = 512 << 10
	// frameMax is the maximum size of a protocol message. Postgres builds each message in one allocation, which MaxAllocSize limits.
	frameMax = 1 << 30
	// firstPart is the minimum size of the first part of a split message, so that this part contains the whole XLogData header.
	firstPart = 64
)

func newFrames(r io.Reader, keep int) *frames {
	return &frames{r: r, keep: keep, buf: make([]byte, keep)}
}

// next returns the next protocol message. If f.parts is set, CopyData larger than the buffer is returned in parts, and f.rest is nonzero until the
// last part. No data is lost if a read times out.
func (f *frames) next() (kind byte, body []byte, err error) {
	for f.rest == 0 {
		size, err := f.size()
		if err != nil {
			return 0, nil, err
		}
		if b := f.buf[f.at:f.end]; size > 0 && len(b) >= size {
			f.at += size
			return b[0], b[frameHeader:size:size], nil
		} else if f.parts && size > f.keep && len(b) >= frameHeader+firstPart && b[0] == 'd' {
			f.at, f.rest = f.at+frameHeader, size-frameHeader
			break
		}
		if err := f.fill(size); err != nil {
			return 0, nil, err
		}
	}
	if f.at == f.end {
		if err := f.fill(0); err != nil {
			return 0, nil, err
		}
	}
	b := f.buf[f.at:min(f.end, f.at+f.rest)]
	f.at, f.rest = f.at+len(b), f.rest-len(b)
	return 'd', b[:len(b):len(b)], nil
}

// Read implements io.Reader for pgconn. It never returns bytes past the end of the current protocol message.
func (f *frames) Read(b []byte) (int, error) {
	for {
		if f.rest == 0 {
			var err error
			if f.rest, err = f.size(); err != nil {
				return 0, err
			}
		}
		if f.rest > 0 && f.at < f.end {
			n := copy(b[:min(len(b), f.rest)], f.buf[f.at:f.end])
			f.at, f.rest = f.at+n, f.rest-n
			return n, nil
		}
		if err := f.fill(0); err != nil {
			return 0, err
		}
	}
}

// more reports whether f.next can return without reading from the connection.
func (f *frames) more() bool {
	if f.rest > 0 {
		return false
	}
	size, err := f.size()
	return err != nil || size > 0 && f.end-f.at >= size
}

// size returns the length in bytes of the next buffered message, or 0 if its header is still incomplete.
func (f *frames) size() (int, error) {
	b := f.buf[f.at:f.end]
	if len(b) < frameHeader {
		return 0, nil
	}
	size := int64(binary.BigEndian.Uint32(b[1:])) + 1
	if size < frameHeader || size > frameMax {
		return 0, &MalformedError{Size: int(size)}
	}
	return int(size), nil
}

// fill reads from the connection once. If the buffer is full, fill first grows it towards size, the length of the current message.
func (f *frames) fill(size int) error {
	if f.at > 0 {
		f.end = copy(f.buf, f.buf[f.at:f.end])
		f.at = 0
	}
	switch {
	case f.end == 0 && len(f.buf) > f.keep: // shrink the buffer, so that a rare large message does not hold memory forever
		f.buf = make([]byte, f.keep)
	case f.end == len(f.buf): // double the buffer as data arrives, so that a length field alone cannot allocate a gigabyte
		f.buf = append(make([]byte, 0, min(2*len(f.buf), max(size, f.keep))), f.buf...)
		f.buf = f.buf[:cap(f.buf)]
	}
	f.waiting.Store(true)
	n, err := f.r.Read(f.buf[f.end:])
	f.waiting.Store(false)
	if n > 0 {
		f.end += n
		f.last = time.Now()
		f.reads.Add(1)
		return nil
	}
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("the server closed the connection: %w", io.ErrUnexpectedEOF)
	}
	return err
}

// MalformedError reports a replication message that cannot be parsed, such as one that is neither WAL data nor a keepalive.
type MalformedError struct{ Size int }

func (e *MalformedError) Error() string {
	return fmt.Sprintf("malformed replication message of %d bytes", e.Size)
}
