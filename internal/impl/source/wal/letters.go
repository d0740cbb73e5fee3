package wal

import (
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/outlet"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// wireCopy has the bytes that Postgres sent for the event that is being published, in case that becomes a dead letter.
type wireCopy struct {
	outlet  *outlet.Session
	decoder *decode.Decoder
	message *replication.Message
	large   largeEvent // the latest oversized event
}

// save implements publish.Rules.Save.
func (w *wireCopy) save(l *state.Letter) bool {
	l.Where, l.WAL = w.decoder.Where(), w.message.Data
	switch single := w.decoder.Single(l.WAL); {
	case single != nil:
		l.WAL = single
	case w.large.at == l.Position:
		l.WAL, w.large.wal = w.large.wal, nil // nil if the bytes were not kept: an event this large needs its own dead-letter decision
	}
	l.Columns, l.Types = w.decoder.Attributes(l.WAL)
	return l.WAL != nil
}

// largeEvent is the most recent event that was so large that it had to be read from Postgres in parts.
type largeEvent struct {
	at   event.Position
	wal  []byte // the complete pgoutput message, or nil if it was not kept
	rest int    // number of bytes of the message not yet received
}

// keepLarge passes one part of an oversized event to Decoder.Abridge, and saves the original bytes for a possible dead letter. Because any role can
// write a 1 GB message, it saves only events that fit database.MaxLetter. That limit does not apply if the operator has
// decided to dead-letter this particular event.
func (w *wireCopy) keepLarge(part []byte, rest int) []byte {
	if w.large.rest == 0 { // this is the first part of a new message
		t, _ := w.decoder.Transaction()
		w.large = largeEvent{at: t.Next}
		if size := len(part) + rest; size <= database.MaxLetter(w.outlet.DB.Settings) || w.outlet.Poison.Decided[t.Next] != nil {
			w.large.wal = make([]byte, 0, size)
		}
		w.decoder.KeepCompleteIDs(w.large.wal != nil) // a dead letter is identified by the untruncated event ID
	}
	if w.large.wal != nil {
		w.large.wal = append(w.large.wal, part...)
	}
	w.large.rest = rest
	return w.decoder.Abridge(part, rest)
}
