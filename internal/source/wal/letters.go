package wal

import (
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/state"
)

// save implements publish.Rules.Save.
func (s *session) save(l *state.Letter) bool {
	l.Where, l.WAL = s.decoder.Where(), s.message.Data
	switch single := s.decoder.Single(l.WAL); {
	case single != nil:
		l.WAL = single
	case s.large.at == l.Position:
		l.WAL, s.large.wal = s.large.wal, nil // nil if the bytes were not kept: an event this large needs its own dead-letter decision
	}
	l.Columns, l.Types = s.decoder.Attributes(l.WAL)
	return l.WAL != nil
}

// largeEvent is the most recent event that was so large that it had to be read from Postgres in parts.
type largeEvent struct {
	at   event.Position
	wal  []byte // the complete pgoutput message, or nil if it was not kept
	rest int    // number of bytes of the message not yet received
}

// keepLarge passes one part of an oversized event to Decoder.Abridge, and saves the original bytes for a possible dead letter. Because any role can
// write a 1 GB message, it saves only events that fit the database's share of kafka.max_buffered. That limit does not apply if the operator has
// decided to dead-letter this particular event.
func (s *session) keepLarge(part []byte, rest int) []byte {
	if s.large.rest == 0 { // this is the first part of a new message
		t, _ := s.decoder.Transaction()
		s.large = largeEvent{at: t.Next}
		if size := len(part) + rest; size <= s.DB.Limits().Buffered || s.Poison.Decided[t.Next] != nil {
			s.large.wal = make([]byte, 0, size)
		}
		s.decoder.KeepCompleteIDs(s.large.wal != nil) // a dead letter is identified by the untruncated event ID
	}
	if s.large.wal != nil {
		s.large.wal = append(s.large.wal, part...)
	}
	s.large.rest = rest
	return s.decoder.Abridge(part, rest)
}

// isDecided implements publish.Rules.Decided.
func (s *session) isDecided(cause error) bool {
	t, _ := s.decoder.Transaction()
	return s.IsDecided(cause, t.Committed)
}
