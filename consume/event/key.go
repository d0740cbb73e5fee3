package event

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"strings"
)

// InboxKey returns what an inbox must remember of the event. Give it to the calls of inbox and redisinbox that take
// an ID. It is empty if the event has no ID.
//
// For a UUID, or any other text, it is [Event.RawID]. A whole number is unique only within one table, so it gets a
// hash of the key, the type and the data, as in 42#h9f6de0187d1c0b0e. The topic, the time and other headers are left
// out, so a repair, a replay and a retried dead letter have the key of the original.
//
// Events that agree in all four parts have the same key, even if they come from two tables. A claim check that is
// not resolved has the name of its table in place of the data.
func (e Event) InboxKey() string {
	return inboxKey(cmp.Or(e.RawID, e.ID), func() Event { return e })
}

// InboxKey is [Event.InboxKey] for the header id, and for what [Read] returns. If Read fails, the hash covers the
// key and the value as they are.
func (m Message) InboxKey() string {
	return inboxKey(m.Headers["id"], func() Event {
		e, err := Read(m)
		if err != nil {
			return Event{Key: m.Key, Data: m.Value}
		}
		return e
	})
}

// inboxKey calls read only for a serial ID. Inboxes store the result, so its form must never change.
func inboxKey(rawID string, read func() Event) string {
	id := string(scalar([]byte(rawID), true))
	if id == "" {
		return ""
	}
	if !isWholeNumber(id) {
		return rawID
	}
	e := read()
	if e.ClaimCheck != nil {
		e.Data = []byte(e.ClaimCheck.Schema + "." + e.ClaimCheck.Table)
	}
	hash := sha256.New()
	hash.Write(fmt.Appendf(nil, "%s\x00%s\x00", e.Key, e.Type))
	hash.Write(e.Data)
	// 64 bits are enough, because only events with the same ID are compared.
	return fmt.Sprintf("%s#h%x", rawID, hash.Sum(nil)[:8])
}

func isWholeNumber(id string) bool {
	digits := strings.TrimPrefix(id, "-")
	return digits != "" && strings.TrimLeft(digits, "0123456789") == ""
}
