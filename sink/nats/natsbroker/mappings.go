package natsbroker

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/lib/finding"
)

// mapping returns what the account's mappings make of a subject. It returns "" if they leave it as it is, or with known false if the server
// does not tell.
//
// It asks for the trace of a message that the server delivers to nobody. That needs the permission to publish to an inbox, and a missing right ends
// a Conn, so it makes one of its own.
func (b Broker) mapping(ctx context.Context, subject string) (to string, known bool) {
	c, err := b.Connect(ctx)
	if err != nil {
		return "", false
	}
	defer c.Close()
	if !tracesMessages(c.Version()) {
		return "", false
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	defer context.AfterFunc(c.alive, cancel)()
	sub, err := c.nc.SubscribeSync(c.nc.NewInbox())
	if err != nil || c.nc.PublishMsg(traceOnly(subject, sub.Subject)) != nil {
		return "", false
	}
	for {
		var trace struct {
			Server struct{ ID string }
			Events []struct{ Type, To string }
		}
		m, err := sub.NextMsgWithContext(ctx)
		if err != nil || json.Unmarshal(m.Data, &trace) != nil {
			return "", false
		}
		for _, e := range trace.Events {
			if e.Type == "sm" && e.To != subject {
				return e.To, true
			}
		}
		if trace.Server.ID == c.nc.ConnectedServerId() { // each server on the way sends a trace
			return "", true
		}
	}
}

// traceOnly returns a message that the server delivers to nobody. It sends a trace to inbox instead.
func traceOnly(subject, inbox string) *nats.Msg {
	return &nats.Msg{Subject: subject, Header: nats.Header{"Nats-Trace-Dest": {inbox}, "Nats-Trace-Only": {"true"}}}
}

// tracesMessages reports whether a server is 2.11 or newer. An older one would deliver the message.
func tracesMessages(version string) bool {
	var major, minor int
	_, err := fmt.Sscanf(version, "%d.%d", &major, &minor)
	return err == nil && (major > 2 || major == 2 && minor >= 11)
}

// sampleOf returns a subject that matches a pattern.
func sampleOf(pattern string) string { return strings.ReplaceAll(pattern, "*", "x") }

// unmapped returns the patterns whose subjects are not known to be mapped. A stream for the others would stay empty.
func (b Broker) unmapped(ctx context.Context, patterns []string, say func(string)) (rest []string) {
	for _, pattern := range patterns {
		to, _ := b.mapping(ctx, sampleOf(pattern))
		if to == "" || covers(filterOf(pattern), to) {
			rest = append(rest, pattern)
			continue
		}
		say(fmt.Sprintf("note: the account maps subject %s to %s, so a stream of yours must take that", sampleOf(pattern), to))
	}
	return rest
}

// checkDestination is checkSubjects for subjects that may be mapped.
func (b Broker) checkDestination(ctx context.Context, c *Conn, found *finding.List, pattern string) ([]*jetstream.StreamInfo, error) {
	name, sample := "subjects "+filterOf(pattern), sampleOf(pattern)
	to, known := b.mapping(ctx, sample)
	if !known {
		found.Add(finding.Note, name, "it is unknown whether the account maps them", "events would then go to another stream than the one that is checked",
			"if it has mappings, allow walferry's user to publish to its inbox, with nats-server 2.11 or newer")
	}
	if to == "" {
		return c.checkSubjects(ctx, found, pattern)
	}
	streams, err := c.streams(ctx, to)
	switch mapped := fmt.Sprintf("the account maps %s to %s", sample, to); {
	case err != nil:
	case len(streams) == 0:
		found.Add(finding.Failure, name, mapped+", which no stream takes", "the bridge waits at an event that no stream takes", "create a stream for the mapped subjects")
	default:
		found.Add(finding.Note, name, mapped+", which goes to stream "+streams[0].Config.Name,
			"`walferry repair` cannot tell whether a row is missing, and may send rows again")
	}
	return streams, err
}

// maxTraces limits the subjects about which a reader asks, besides one for each pattern.
const maxTraces = 8

// mappings finds the topics whose messages a reader cannot find by their subject. If a topic is mapped, all of its pattern count as mapped.
type mappings struct {
	broker    Broker
	directory *directory
	traced    map[string]bool   // by subject
	streams   map[string]string // by the filter of each pattern that was asked about; "" if it is not mapped
	unknown   bool              // the server does not tell
}

func (m *mappings) leadTo(stream string) bool {
	return slices.Contains(slices.Collect(maps.Values(m.streams)), stream)
}

// streamOf returns the stream to which a subject is mapped, or "".
func (m *mappings) streamOf(ctx context.Context, subject string) (stream string, err error) {
	if strings.ContainsAny(subject, "*> ") {
		return "", nil
	}
	family := m.directory.family(subject)
	stream, asked := m.streams[family]
	if stream != "" || m.unknown || m.traced[subject] || asked && len(m.traced) >= maxTraces {
		return stream, nil
	}
	to, known := m.broker.mapping(ctx, subject)
	if to != "" {
		stream, err = m.directory.find(ctx, to)
	}
	m.traced[subject], m.streams[family], m.unknown = true, stream, !known
	return stream, err
}
