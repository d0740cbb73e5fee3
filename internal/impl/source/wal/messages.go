package wal

import (
	"context"
	"time"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/impl/source/catchup"
	"github.com/walferry/walferry/replication"
)

// messageSource is where a session gets its messages: a *replication.Stream, or a *catchup.MessageSource.
type messageSource interface {
	Receive() (*replication.Message, error)
	More() bool
	MaxReadDelay() time.Duration
}

// openMessages chooses the message source of the session, until end is called.
func (s *session) openMessages(ctx, stop context.Context) (end func()) {
	s.messages = s.stream
	if s.runner.catchUp == nil {
		return func() {}
	}
	source := catchup.Source{Stream: s.stream, Slot: s.outlet.DB.Database.Slot, Abridge: s.wire.keepLarge}
	messages := s.runner.catchUp.Messages(ctx, stop, source, s.inflight)
	messages.TakingOver = s.conn.Stop
	s.messages, s.resumed = messages, messages.Published // a checkpoint, if there is one, replaces that
	return messages.Close
}

// followCatchUp is called after each poll of the slot. If the walsender was terminated during a leg, it holds the slot until somebody reads
// its error, and takes no confirmation meanwhile. Then the session has to end.
func (s *session) followCatchUp(slot *replication.Slot) {
	if s.runner.catchUp == nil {
		return
	}
	s.runner.catchUp.SeeSlot(slot)
	if slot.ConfirmedFlush < s.told && s.runner.catchUp.Status(true).Readers > 0 {
		s.outlet.DB.Log.Warn().Str("pid", slot.ActivePID).Msg("the walsender takes no confirmations: the catch-up continues with a new one")
		s.output.Renew()
	}
	s.told = event.LSN(s.outlet.Monitor.Confirmed.Load())
}
