// Package statetest checks that a state.Store and its state.Letters do what their interfaces promise.
package statetest

import (
	"testing"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/state"
)

// Database is the state of one database.
type Database struct {
	Name, Key string // Key is that of its checkpoint
	Store     state.Store
	Letters   state.Letters
	Broker    broker.Broker
	Sink      broker.Config // its first source takes events of the aggregate type order
}

// Place is where two databases keep their state. Nothing is prepared there yet. The key of Neighbor begins with the other key.
type Place struct {
	Database
	Neighbor  Database
	Published func() int // returns how many events consumers can read
}

const systemID = "7000"

// Run runs each test in a new place.
func Run(t *testing.T, place func(*testing.T) Place) {
	for _, test := range []struct {
		name string
		run  func(*testing.T, Place)
	}{
		{"empty until prepared", emptyUntilPrepared},
		{"keeps values", keepsValues},
		{"fences", fences},
		{"awaits", awaits},
		{"keeps letters whole", keepsLettersWhole},
		{"closes letters", closesLetters},
		{"purges letters", purgesLetters},
		{"purges beside another database", purgesTogether},
		{"one retry at a time", oneRetry},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, place(t)) })
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
