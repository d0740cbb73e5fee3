package wal

import (
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// wireCopy has the bytes that Postgres sent for the event that is being published, in case that becomes a dead letter.
type wireCopy struct {
	outlet  *downstream.Session
	decoder *decode.Decoder
	message *replication.Message
	keeps   bool       // an event of the session may become a dead letter
	large   largeEvent // the latest event that was read in parts
}

// rules returns what the outlet needs to make dead letters.
func (w *wireCopy) rules() publish.Rules {
	return publish.Rules{Save: w.save, Oversized: w.oversized, Decided: w.outlet.IsDecided}
}

// save implements publish.Rules.Save.
func (w *wireCopy) save(l *state.Letter) bool {
	l.Where, l.WAL = w.decoder.Where(), w.message.Data
	whole := true
	switch single := w.decoder.Single(l.WAL); {
	case single != nil:
		l.WAL = single
	case w.large.at != l.Position:
	case w.large.wal == nil:
		whole = false
	default:
		l.WAL = w.large.wal
		w.large.wal = nil
	}
	l.Columns, l.Types = w.decoder.Attributes(l.WAL)
	return whole
}

// oversized implements publish.Rules.Oversized. An event of an array has a dead letter of its own, however large its message is.
func (w *wireCopy) oversized(at event.Position) bool {
	return w.large.at == at && w.large.oversized && w.decoder.Single(w.message.Data) == nil
}

// largeEvent is the most recent event that was so large that it had to be read from Postgres in parts.
type largeEvent struct {
	at        event.Position
	oversized bool   // it is larger than database.MaxLetter
	wal       []byte // the complete pgoutput message, or nil if it was not kept
	rest      int    // number of bytes of the message not yet received
}

// keepLarge passes one part of a large event to Decoder.Abridge, and saves the original bytes for a possible dead letter. Because any role can
// write a 1 GB message, it saves only events that fit database.MaxLetter.
func (w *wireCopy) keepLarge(part []byte, rest int) []byte {
	if w.large.rest == 0 { // this is the first part of a new message
		t, _ := w.decoder.Transaction()
		size := len(part) + rest
		w.large = largeEvent{at: t.Next, oversized: size > database.MaxLetter(w.outlet.DB.Settings)}
		if w.keeps && !w.large.oversized {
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
