package decode

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
)

// Messages says which logical messages are events, and what to read from them.
type Messages struct {
	Prefix  string // a pattern for Match; if empty, no message matches
	Members Columns
}

// MaxPrefix is the length in bytes of the longest prefix that a logical message with events may have.
const MaxPrefix = 1000

// prefixed holds what a Decoder needs for one entry of Config.Messages.
type prefixed struct {
	source   int // as Event.Source
	layout   *Layout
	json     *members           // parses the JSON of messages that arrive in one piece
	standard [StandardRoles]int // for each of the first elements of an array's row, its index in Messages.Members, or -1
}

func newPrefixed(source int, members Columns, ev *Event) prefixed {
	p := prefixed{source: source, layout: NewLayout(Table{Columns: members}, ev), json: newMembers(members, math.MaxInt, true)}
	for role := range p.standard {
		p.standard[role] = members.Index(Roles[role].Name)
	}
	return p
}

// prefixed returns the first entry of Config.Messages that matches a prefix, or nil.
func (d *Decoder) prefixed(prefix []byte) *prefixed {
	for i := range d.cfg.Messages {
		pattern := d.cfg.Messages[i].Prefix
		if pattern != "" && len(prefix) <= MaxPrefix && (pattern == string(prefix) || Match(pattern, string(prefix))) {
			return &d.messages[i]
		}
	}
	return nil
}

// message reads a logical message (pg_logical_emit_message).
func (d *Decoder) message(r *reader) error {
	flags := r.uint8()
	r.uint64() // skip the message's own LSN: events are identified by their commit LSN
	prefix := r.cstring()
	ours := d.prefixed(prefix)
	content := r.next(int(int32(r.uint32())))
	if err := r.end(); err != nil {
		return err
	}
	switch {
	case flags > 1:
		return r.malformed(fmt.Sprintf("unknown flags %#x", flags))
	case flags == 0 && ours != nil:
		d.change.Kind = NonTransactional
		return nil
	case flags == 0:
		return nil
	case !d.open:
		return r.malformed("a transactional message outside of a transaction")
	}
	a, isArray := readArray(content, len(content)+d.dropped)
	if ours == nil && d.cfg.Guard != nil {
		if err := d.cfg.Guard.Message(prefix, d.txn.Next); err != nil {
			return err
		}
	}
	if ours == nil && d.cfg.Unread != nil && (isArray || d.resemblesEvent(content)) {
		d.cfg.Unread(prefix)
	}
	if isArray {
		return d.beginArray(ours, a)
	}
	var err error
	if ours != nil {
		err = d.object(ours, content)
	}
	d.txn.Next.Index++
	return err
}

// resemblesEvent reports whether content may be a JSON object with an event's key or payload, and one more of its members. It goes by the
// default and the configured names, and does not parse: the content of a large message is cut.
func (d *Decoder) resemblesEvent(content []byte) bool {
	if !bytes.HasPrefix(bytes.TrimSpace(content), []byte("{")) {
		return false
	}
	resembles := func(members Columns) bool {
		found, telling := 0, false
		for role, member := range members[:min(len(members), StandardRoles)] {
			if member.Name != "" && bytes.Contains(content, []byte(`"`+member.Name+`"`)) {
				found++
				telling = telling || role == RoleAggregateID || role == RolePayload
			}
		}
		return telling && found > 1
	}
	return resembles(DefaultColumns()) || slices.ContainsFunc(d.cfg.Messages, func(m Messages) bool { return resembles(m.Members) })
}

// object reads an event from a JSON object.
func (d *Decoder) object(p *prefixed, content []byte) error {
	d.startEvent(p.source, p.layout)
	var member, reason string
	json := cmp.Or(d.content, p.json)
	switch {
	case d.content != nil:
		member, reason = json.finish()
	case !json.scan(content):
		json.reset()
		json.write(content)
		member, reason = json.finish()
	}
	for i, value := range json.values {
		p.layout.Set(i, value)
	}
	if reason != "" {
		return d.contract(member, reason)
	}
	copy(p.layout.Types, json.types)
	return d.finishEvent(Message, json.omitted)
}
