package natsbroker

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
)

// savedEnd is the stored form of an end.
type savedEnd struct {
	Version int         `json:"version"`
	Created time.Time   `json:"created"`
	Last    uint64      `json:"last"`
	ID      string      `json:"message_id"`
	Checked receipt     `json:"checked,omitzero"`
	Earlier []time.Time `json:"earlier,omitempty"`
}

// A stream is told from a later one with its name by the time of its creation. But nats-server 2.12 reports another time after a restart, a
// change of the stream and a second restart. So another time is only a suspicion, and the acknowledged messages decide.

// sameness says whether a stream is the one that has acknowledged events.
type sameness int

const (
	replaced sameness = iota
	same
	undecided // the message that would tell was consumed or has expired
)

// receipt names an acknowledged message.
type receipt struct {
	Sequence uint64 `json:"sequence"`
	ID       string `json:"message_id"`
}

func hasID(m *Message, id string) bool { return m != nil && m.Header.Get(jetstream.MsgIDHeader) == id }

// compare compares the stream of an end with the present one, which may be nil.
func (e savedEnd) compare(ctx context.Context, c *Conn, info *jetstream.StreamInfo) (sameness, error) {
	switch {
	case info != nil && info.Created.Equal(e.Created):
		return same, nil
	case info == nil, e.ID == "", info.State.LastSeq < e.Last:
		return replaced, nil
	}
	last, err := c.get(ctx, info.Config.Name, query{Sequence: e.Last})
	switch {
	case last == nil:
		return undecided, err
	case !hasID(last, e.ID):
		return replaced, nil
	// That message is no proof yet: it may have gone to a new stream before the sink noticed.
	case info.State.FirstTime.Before(info.Created):
		return same, nil
	case e.Checked.ID == "":
		return replaced, nil
	}
	checked, err := c.get(ctx, info.Config.Name, query{Sequence: e.Checked.Sequence})
	if !hasID(checked, e.Checked.ID) {
		return replaced, err
	}
	return same, nil
}

var _ broker.Recognizer = (*reader)(nil)
