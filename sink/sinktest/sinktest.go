// Package sinktest is the conformance suite for implementations of sink.Sink. To test a new sink, implement Destination, which opens the sink
// and injects faults, and call Run.
package sinktest

import (
	"reflect"
	"testing"
	"testing/synctest"

	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

// Features lists the optional guarantees of a sink. Run tests those that the sink declares.
type Features struct {
	TotalOrder   bool // all events of a topic stay in order, not only those with the same key
	Deduplicates bool // if an acknowledgement is lost, the sink itself retries, and the event is stored only once
	NamesEvent   bool // if the destination rejects an event, the error is a *sink.PublishError that identifies it

	// FakeTime runs each test in a bubble of testing/synctest, so that waiting takes no time. The destination must live in the bubble.
	FakeTime bool
}

// Destination is the system that a sink publishes to, with methods to inject faults. A test may open several sinks for it, one at a time.
type Destination interface {
	// Open opens a sink. The test closes it.
	Open(t *testing.T, cfg sink.Config) sink.Sink
	// Stored returns the messages that are durably stored in a topic. Messages with the same key are returned in the order they were stored.
	Stored(t *testing.T, topic string) []route.Message
	// Pause makes the destination acknowledge nothing until resume is called.
	Pause() (resume func())
	// LoseAnswer makes the destination store the next events but drop their acknowledgement. lost reports whether that has happened yet.
	LoseAnswer() (lost func() bool)
	// Reject makes the destination reject all events for a topic, which must still be empty. It returns the error that the sink's error must wrap.
	Reject(t *testing.T, topic string) error
}

// Run tests a sink. newDestination returns an empty destination for each test. If that is a Restarter or an Unbinder, there are more tests.
func Run(t *testing.T, features Features, newDestination func(*testing.T) Destination) {
	for _, test := range []struct {
		name string
		run  func(*testing.T, Features, Destination)
	}{
		{"Content", testContent},
		{"Order", testOrder},
		{"ConfirmsOnlyWhatIsStored", testConfirmsOnlyWhatIsStored},
		{"BackPressure", testBackPressure},
		{"PublishEndsWithItsContext", testPublishEndsWithItsContext},
		{"Poison", testPoison},
		{"Rejected", testRejected},
		{"LostAnswer", testLostAnswer},
		{"Flush", testFlush},
		{"FlushLinger", testFlushLinger},
		{"Close", testClose},
		{"Restart", only[Restarter](testRestart)},
		{"NobodyTakes", only[Unbinder](testNobodyTakes)},
	} {
		t.Run(test.name, func(t *testing.T) {
			run := func(t *testing.T) { test.run(t, features, newDestination(t)) }
			if features.FakeTime {
				synctest.Test(t, run)
			} else {
				run(t)
			}
		})
	}
}

// only returns a test that runs if the destination is a T.
func only[T any](test func(*testing.T, Features, Destination)) func(*testing.T, Features, Destination) {
	return func(t *testing.T, f Features, d Destination) {
		if _, ok := d.(T); !ok {
			t.Logf("not tested: the destination is no %v", reflect.TypeFor[T]())
			return
		}
		test(t, f, d)
	}
}
