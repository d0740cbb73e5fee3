package sagatest_test

import (
	"testing"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagatest"
)

// Your test provides these.
var (
	t      *testing.T
	pool   inbox.Beginner // a *pgxpool.Pool
	writer *outbox.Writer

	defineAndServe  func(*saga.Engine) error // calls saga.Define and saga.Serve
	resetAndOrder   func(id string) error    // prepares the data, and starts a saga
	compareBalances func(id string) error    // checks the data after the saga has ended
)

func Example() {
	var router subscribe.Router
	network := sagatest.New(t)
	engine := network.Add(saga.Config{DB: pool, Outbox: writer, Router: &router}, router.Handle)
	err := defineAndServe(engine)
	if err != nil {
		t.Fatal(err)
	}
	err = network.Explore(sagatest.Scenario{Start: resetAndOrder, Check: compareBalances, Seeds: 20})
	if err != nil {
		t.Fatal(err)
	}
}
