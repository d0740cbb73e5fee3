package sagatest

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/walferry/walferry/outbox"
)

// aged returns a message whose deadline is earlier by the time that [Network.Advance] has let pass since the message was written.
func (n *Network) aged(m outbox.Record) outbox.Record {
	written, known := n.written[m.Headers["id"]]
	if !known || written == n.advanced || !strings.HasSuffix(m.Headers["eventType"], ".do") {
		return m
	}
	var members map[string]json.RawMessage
	var deadline time.Time
	if json.Unmarshal(m.Value, &members) != nil || json.Unmarshal(members["deadline"], &deadline) != nil {
		return m
	}
	var err error
	members["deadline"], err = json.Marshal(deadline.Add(written - n.advanced))
	n.must(err)
	m.Value, err = json.Marshal(members)
	n.must(err)
	return m
}
