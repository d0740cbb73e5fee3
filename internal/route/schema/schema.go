// Package schema prepares encoded Avro and Protobuf payloads for the deserializers of a schema registry. These expect a frame before the
// payload: a zero byte, the ID of the schema in four bytes, and for Protobuf the place of the message in its schema.
//
// The ID must be that of the schema that the payload was written with. With another one, Avro is read as other values or not at all. So the
// event or the configuration names the version, and the latest version of a subject is never assumed.
package schema

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

// Config says which schemas the payloads of one source have.
type Config struct {
	Protobuf bool   // false: Avro
	Subject  string // with the placeholders {topic} and {type}
	Version  int    // for events without a version; 0 if there is none
	Message  string // name of the Protobuf message, with the placeholder {type}; empty if the schema has only one
	Framed   bool   // the payloads have their frame already
	// Connect returns a client with freshly read secrets. If it is nil, nothing is checked, and frames have the ID 0.
	Connect func() (*sr.Client, error)
}

const (
	topicPlaceholder = "{topic}"
	typePlaceholder  = "{type}"

	maxCached = 10_000 // frames of one source
	maxType   = 255    // bytes of an event type that is part of a name
	maxDepth  = 32     // of nested Protobuf messages
)

var (
	roleVersion = decode.Role("version")
	wire        sr.ConfluentHeader
)

// UsesType reports whether the type of an event chooses its subject or its message.
func (c Config) UsesType() bool { return strings.Contains(c.Subject+" "+c.Message, typePlaceholder) }

// Step returns the step that frames payloads, or checks their frames. Tombstones and claim checks pass unchanged. Its errors are a
// *route.PoisonError, an *Error, ErrUnavailable, or an error of Connect.
func (c Config) Step() route.Step {
	return (&framer{Config: c, usesType: c.UsesType(), usesTopic: strings.Contains(c.Subject, topicPlaceholder), frames: map[string][]byte{}}).step
}

type framer struct {
	Config
	usesType, usesTopic bool
	worked              query // of the last successful lookup
	// frames has the frames that the registry has confirmed. Failures are not kept: a missing version may be registered at any moment.
	frames     map[string][]byte
	key, value []byte
}

// query is everything about an event that decides its frame.
type query struct {
	topic     string
	eventType []byte // nil unless Config.UsesType
	version   int    // without Config.Framed
	frame     []byte // with Config.Framed
}

func (f *framer) step(ctx context.Context, m *route.Message, ev *decode.Event) error {
	if m.Value == nil || ev.Payload == nil {
		return nil
	}
	var frame []byte
	q, err := f.query(m, ev)
	if err == nil {
		frame, err = f.frame(ctx, q)
	}
	if e, ok := errors.AsType[*Error](err); ok {
		e.EventRef = route.Ref(ev, m.Topic)
	}
	if err == nil && !f.Framed {
		f.value = append(append(f.value[:0], frame...), m.Value...)
		m.Value = f.value
	}
	return err
}

func (f *framer) query(m *route.Message, ev *decode.Event) (query, error) {
	q := query{topic: m.Topic, version: f.Version}
	if f.usesType {
		q.eventType = ev.Type
		if !isName(ev.Type) {
			return q, route.InColumn(ev, decode.RoleType,
				route.Reject(route.Format, "its type cannot name a schema: it must be 1 to %d of a-z A-Z 0-9 . _ -", maxType))
		}
	}
	switch bytea, version := ev.Layout.Types[decode.RolePayload].OID == decode.ByteaOID, ev.Value(roleVersion); {
	case !bytea && ev.Layout.Table != "":
		return q, halt("name a bytea column in columns.payload, or remove the option schema", "the payload column is not a bytea")
	case !bytea:
		return q, route.Reject(route.Format, "the option schema needs a message that is an array of bytea")
	case f.Framed:
		if q.frame = m.Value[:FrameLength(m.Value, f.Protobuf)]; len(q.frame) == 0 {
			return q, route.InColumn(ev, decode.RolePayload,
				route.Reject(route.Format, "the payload does not begin with a schema ID, although schema.framed is true"))
		}
	case version != nil:
		n, err := strconv.ParseUint(string(version), 10, 31)
		q.version = int(n)
		if err != nil || n == 0 {
			return q, route.InColumn(ev, roleVersion, route.Reject(route.Format, "its version is not a positive whole number"))
		}
	case f.Version == 0:
		return q, route.InColumn(ev, roleVersion, route.Reject(route.Format, "its version is NULL, and schema.version is not set"))
	}
	return q, nil
}

// isName reports whether an event type is safe in the path of a request. A colon, for example, would choose another context of the registry.
func isName(name []byte) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
	return 0 < len(name) && len(name) <= maxType && name[0] != '.' && len(bytes.TrimLeft(name, allowed)) == 0
}

// frame is lookUp with a cache.
func (f *framer) frame(ctx context.Context, q query) ([]byte, error) {
	f.key = binary.BigEndian.AppendUint32(f.key[:0], uint32(q.version))
	if f.usesTopic { // otherwise a topic for each key would cost requests for each key
		f.key = append(append(f.key, q.topic...), '\n')
	}
	f.key = append(append(f.key, q.eventType...), q.frame...) // a frame begins with a zero byte, which no type has
	if frame, ok := f.frames[string(f.key)]; ok {
		return frame, nil
	}
	frame, err := f.lookUp(ctx, q)
	if e, halts := errors.AsType[*Error](err); halts && f.usesType {
		err = f.blameType(ctx, q, e)
	}
	if err != nil {
		return nil, err
	}
	f.worked = query{q.topic, bytes.Clone(q.eventType), q.version, bytes.Clone(q.frame)}
	for key := range f.frames { // in random order
		if len(f.frames) < maxCached {
			break
		}
		delete(f.frames, key)
	}
	f.frames[string(f.key)] = frame
	return frame, nil
}

// maxTried limits the subjects that blameType tries.
const maxTried = 20

// blameType makes poison of an event whose type has chosen a schema that cannot be used, if the schema of another type works now.
func (f *framer) blameType(ctx context.Context, q query, cause *Error) error {
	poison := route.Reject(route.Format, "its type names a schema that cannot be used: %s", cause.Reason)
	if f.worked.eventType != nil && !bytes.Equal(f.worked.eventType, q.eventType) && (!f.usesTopic || f.worked.topic == q.topic) {
		if _, err := f.lookUp(ctx, f.worked); err == nil {
			return poison
		}
	}
	works := func(subject string) bool {
		c := f.Config
		c.Subject = subject
		_, err := c.Check(ctx, q.topic)
		return err == nil
	}
	subjects, _ := f.Check(ctx, q.topic) // without subjects there is no evidence
	own := strings.ReplaceAll(f.Subject, typePlaceholder, string(q.eventType))
	if own != f.Subject && slices.ContainsFunc(subjects[:min(len(subjects), maxTried)], works) && !works(own) {
		return poison
	}
	return cause
}

// FrameLength returns the length of the frame that a value begins with, or 0 if it cannot have one.
func FrameLength(value []byte, protobuf bool) int {
	_, rest, err := wire.DecodeID(value)
	if err == nil && protobuf {
		_, rest, err = wire.DecodeIndex(rest, maxDepth)
	}
	if err != nil {
		return 0
	}
	return len(value) - len(rest)
}

// lookUp asks the registry for the frame of an event. With Config.Framed it only checks q.frame, and returns nil.
func (c Config) lookUp(ctx context.Context, q query) ([]byte, error) {
	if c.Connect == nil {
		if c.Protobuf {
			return wire.AppendEncode(nil, 0, []int{0})
		}
		return wire.AppendEncode(nil, 0, nil)
	}
	client, err := c.Connect()
	if err != nil {
		return nil, err
	}
	l := lookup{Config: c, query: q, client: client, shown: strings.ReplaceAll(c.Subject, topicPlaceholder, q.topic)}
	l.subject = strings.ReplaceAll(l.shown, typePlaceholder, string(q.eventType))
	s, err := l.schema(sr.WithParams(ctx, sr.ShowDeleted)) // an event may be older than the soft deletion of its version
	if err != nil || c.Framed {
		return nil, err
	}
	var index []int
	if c.Protobuf {
		if index, err = l.index(s); err != nil {
			return nil, err
		}
	}
	return wire.AppendEncode(nil, s.ID, index)
}

// Check tests the configuration without an event, and returns the subjects that the topics may use. topic is a pattern for decode.Match.
// Type, version and message are tested only if that gives one definite subject: others may belong to other producers.
func (c Config) Check(ctx context.Context, topic string) ([]string, error) {
	client, err := c.Connect()
	if err != nil {
		return nil, err
	}
	subject := strings.ReplaceAll(c.Subject, topicPlaceholder, topic)
	subjects, err := matching(ctx, client, subject)
	if err != nil || subjects[0] != subject {
		return subjects, err
	}
	l := lookup{Config: c, query: query{version: c.Version}, client: client, subject: subject, shown: subject}
	l.Framed = false
	if l.version == 0 {
		latest, err := client.SchemaByVersion(ctx, subject, -1)
		if err != nil {
			return nil, explain(ctx, err)
		}
		l.version = latest.Version
	}
	s, err := l.schema(sr.WithParams(ctx, sr.ShowDeleted))
	if err == nil && c.Protobuf && !c.Framed && !c.UsesType() {
		_, err = l.index(s)
	}
	return subjects, err
}
