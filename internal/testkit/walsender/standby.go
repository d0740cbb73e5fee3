package walsender

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/event"
)

// synchronous is the model of synchronous replication. The server's lock guards it.
type synchronous struct {
	names       string // synchronous_standby_names
	standbyDown bool
	// running has the transactions that no snapshot shows. The value is the end LSN of a COMMIT that
	// waits, or 0 for a transaction that is open.
	running  map[uint32]event.LSN
	released int // COMMITs that a client's status update has released
}

// SetStandbyNames sets synchronous_standby_names to "", to "*", or to one name.
func (s *Server) SetStandbyNames(names string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sync.names = names
	if names == "" {
		s.sync.release(s.walEnd)
	}
}

// StandbyNames returns synchronous_standby_names.
func (s *Server) StandbyNames() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sync.names
}

// StopStandby makes later COMMITs wait, unless synchronous_standby_names is empty. They are streamed
// all the same.
func (s *Server) StopStandby() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sync.standbyDown = true
}

// StartStandby ends StopStandby, and the waits of all COMMITs.
func (s *Server) StartStandby() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sync.standbyDown = false
	s.sync.release(s.walEnd)
}

// Waits reports whether the COMMIT of a transaction waits for the standby.
func (s *Server) Waits(xid uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sync.running[xid] != 0
}

// ReleasedByClients returns how many COMMITs a status update has released in place of the standby.
func (s *Server) ReleasedByClients() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sync.released
}

// OpenTransaction begins a transaction that has an ID. It is open until rollBack is called.
func (s *Server) OpenTransaction() (rollBack func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.xid++
	xid := s.xid
	s.sync.running[xid] = 0
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.sync.running, xid)
	}
}

func (m *synchronous) commit(c Committed) {
	if m.standbyDown && m.names != "" {
		m.running[c.Xid] = c.EndLSN
	}
}

// release ends the waits of the COMMITs up to an LSN, and returns their number.
func (m *synchronous) release(upTo event.LSN) int {
	before := len(m.running)
	maps.DeleteFunc(m.running, func(_ uint32, end event.LSN) bool { return end != 0 && end <= upTo })
	return before - len(m.running)
}

// statusUpdate lets a client that the list matches release COMMITs.
func (m *synchronous) statusUpdate(application string, flush event.LSN) {
	if m.names == "*" || strings.Trim(m.names, `"`) == application {
		m.released += m.release(flush)
	}
}

// answerCommits answers with a snapshot, the end of the WAL, the age of the first transaction ID,
// and synchronous_standby_names.
func (s *Server) answerCommits(string) Result {
	s.mu.Lock()
	defer s.mu.Unlock()
	const firstXID = 3
	next := s.xid + 1
	running := slices.Sorted(maps.Keys(s.sync.running))
	xmax := next // after the last transaction that has ended
	for len(running) > 0 && running[len(running)-1] == xmax-1 {
		xmax--
		running = running[:len(running)-1]
	}
	xmin := slices.Min(append(running, xmax))
	list := strings.ReplaceAll(strings.Trim(fmt.Sprint(running), "[]"), " ", ",")
	return Answer(fmt.Sprintf("%d:%d:%s", xmin, xmax, list), s.walEnd, int(next-firstXID), s.sync.names)
}
