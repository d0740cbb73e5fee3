package compat

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// groupBroker is a broker on which the group billing of testdata/service reads the events of a world.
type groupBroker interface {
	address() string
	// state returns the JSON that the group has stored.
	state() string
	// dump returns the events, the state and the dead letters. No consumer may run.
	dump() map[string][]message
	restore(map[string][]message)
}

// group is a world whose events the command subscribe of testdata/service reads.
type group struct {
	*world
	broker groupBroker
}

func (g group) subscribe(v *version, behaviour ...string) *process {
	g.Helper()
	return g.startService(v, append([]string{"subscribe", g.broker.address()}, behaviour...)...)
}

// join lets v prepare the broker, and start the group once.
func (g group) join(v *version, behaviour ...string) {
	g.Helper()
	g.ok(v, "init")
	consumer := g.subscribe(v, behaviour...)
	consumer.AwaitOutput(serviceIsReady)
	consumer.stop().exits(0)
}

// handles waits for the events with these ids, stops the consumer, and requires that it has handled no others.
func (g group) handles(consumer *process, ids ...string) {
	g.Helper()
	var want []string
	for _, id := range ids {
		want = append(want, "shop.events "+id[:1]+" "+payload(id)+"\n")
	}
	handled := func() []string { return slices.Sorted(strings.Lines(consumer.Stdout())) }
	consumer.await("the events", func() bool { return len(handled()) >= len(want) })
	consumer.stop().exits(0)
	if got := handled(); !slices.Equal(got, want) {
		g.Fatalf("got the events %q, want %q", got, want)
	}
}

func (g group) listDeadLetters(v *version) string {
	g.Helper()
	return g.ok(v, "dlq", "list", "billing.dead", "--json")
}

// crashedTwice matches the state of a group in which the same record has been alone in two crashes.
var crashedTwice = regexp.MustCompile(`"note":"\d+,\w+,\w+,1"`)

// begin lets a release finish a1 and d1, and make a dead letter of c1. b1 then ends its process until it is
// given up, and b2 waits for that.
func (g group) begin(old *version) {
	g.join(old)
	g.insert("a1", "b1", "c1", "b2", "d1")
	g.catchUp(old).exits(0)
	consumer := g.subscribe(old, "wait=b1", "refuse=c1")
	consumer.await("a dead letter", func() bool { return strings.Contains(consumer.Stderr(), "dead letter") })
	g.handles(consumer, "a1", "d1")
	for !crashedTwice.MatchString(g.broker.state()) {
		g.subscribe(old, "crash=b1").exits(3)
	}
}

// finish requires that today's consumer continues where begin has stopped. listed has the dead letter as the
// release shows it.
func (g group) finish(listed string) {
	hasValues(g.T, g.listDeadLetters(today), "", listed)
	g.insert("a2", "c2", "d2") // each follows what must not be handled again
	g.catchUp(today).exits(0)
	g.handles(g.subscribe(today), "a2", "b2", "c2", "d2")
	contains(g.T, g.listDeadLetters(today), "no such customer", "the process ended while the handler had this record")
	g.ok(today, "dlq", "replay", "billing.dead", "--group", "billing")
	g.handles(g.subscribe(today), "b1", "c1")
}

func testGroupIsUpgradedAndRolledBack(t *testing.T, newGroup func(*testing.T) group) {
	eachReleaseFrom(t, fourth, func(t *testing.T, old *version) {
		g := newGroup(t)
		g.begin(old)
		g.finish(g.listDeadLetters(old))
		g.insert("a3", "b3")
		g.catchUp(today).exits(0)
		g.handles(g.subscribe(old), "a3", "b3")
	})
}

// groupRecording is what the consumer of a release has left in its broker.
type groupRecording struct {
	State    json.RawMessage
	Messages map[string][]message
	Listed   string // by `walferry dlq list`
}

// testRecordedGroup requires that the recorded state has the fields, and that today's consumer continues with it.
func testRecordedGroup(t *testing.T, broker string, newGroup func(*testing.T) group, fields ...string) {
	eachOf(t, since(fourth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "consumer-"+broker, func() groupRecording {
			g := newGroup(t)
			g.begin(old)
			return groupRecording{
				State:    []byte(g.broker.state()),
				Listed:   g.listDeadLetters(old),
				Messages: g.broker.dump(),
			}
		})
		contains(t, string(r.State), fields...)
		contains(t, r.Listed, "no such customer")
		g := newGroup(t)
		g.join(today)
		g.broker.restore(r.Messages)
		g.finish(withoutFields(t, r.Listed, "time")) // JetStream gives a restored message a new one
	})
}
