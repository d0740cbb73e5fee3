package rabbitmq

import (
	"net"
	"sync"

	"github.com/walferry/walferry/internal/lib/match"
)

// maxBatch is the number of bytes at which Write waits for the network.
const maxBatch = 128 << 10

// socket joins the writes that come while an earlier one is under way. The client writes each message on its own, which costs both sides
// a system call for each.
type socket struct {
	net.Conn
	raw net.Conn // below TLS, whose Close would write

	mu      sync.Mutex // guards the following
	changed sync.Cond
	batch   []byte
	err     error // ends all writes
	alerted error // what the server has said by TLS
}

func newSocket(stream, raw net.Conn) *socket {
	s := &socket{Conn: stream, raw: raw}
	s.changed.L = &s.mu
	go s.send()
	return s
}

func (s *socket) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.batch) >= maxBatch && s.err == nil {
		s.changed.Wait()
	}
	if s.err != nil {
		return 0, s.err
	}
	s.batch = append(s.batch, b...)
	s.changed.Broadcast()
	return len(b), nil
}

// send writes until the socket is closed. If a write fails, reads fail too, after what the server has said.
func (s *socket) send() {
	var batch []byte
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.err == nil {
		if len(s.batch) == 0 {
			s.changed.Wait()
			continue
		}
		batch, s.batch = s.batch, batch[:0]
		s.changed.Broadcast()
		s.mu.Unlock()
		_, err := s.Conn.Write(batch)
		s.mu.Lock()
		if err != nil {
			s.err = err
			s.changed.Broadcast()
		}
	}
}

// Read keeps an alert of TLS, of which the client keeps only the text. With TLS 1.3, a rejected certificate is noticed at the first read.
func (s *socket) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if match.TLSAlert(err) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.alerted = err
	}
	return n, err
}

func (s *socket) alert() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.alerted
}

// Close drops what is not written yet. It never blocks.
func (s *socket) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = net.ErrClosed
	s.changed.Broadcast()
	return s.raw.Close()
}
