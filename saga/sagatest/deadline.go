package sagatest

import (
	"encoding/json"
	"path"
	"time"

	"github.com/walferry/walferry/outbox"
)

// aged makes the deadline of a command, or the time of a timeout notice, earlier by the time that [Network.Advance] has let pass since the
// message was written.
func (n *Network) aged(m outbox.Record) outbox.Record {
	written, known := n.written[m.Headers["id"]]
	member := map[string]string{".do": "deadline", ".timeout": "written"}[path.Ext(m.Headers["eventType"])]
	if !known || written == n.advanced || member == "" {
		return m
	}
	var members map[string]json.RawMessage
	var at time.Time
	if json.Unmarshal(m.Value, &members) != nil || json.Unmarshal(members[member], &at) != nil {
		return m
	}
	var err error
	members[member], err = json.Marshal(at.Add(written - n.advanced))
	n.must(err)
	m.Value, err = json.Marshal(members)
	n.must(err)
	return m
}
