//go:build kubernetes && linux

package kubernetes_test

import (
	"errors"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/walferry/walferry/internal/testkit/site"
)

// arrivals watches the events of orders with a plain subscription, which also gets the duplicates that JetStream drops.
type arrivals struct {
	user *user

	mu       sync.Mutex
	last     time.Time
	longest  time.Duration // between two events
	seen     map[string]bool
	repeated int
}

func (u *user) watchArrivals() *arrivals {
	a := &arrivals{user: u, seen: map[string]bool{}}
	conn, err := nats.Connect(u.broker.Address())
	u.Check(err)
	u.T.Cleanup(conn.Close)
	_, err = conn.Subscribe("outbox.event.order", a.note)
	u.Check(err)
	return a
}

func (a *arrivals) note(m *nats.Msg) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.longest = max(a.longest, time.Since(a.last))
	a.last = time.Now()
	if a.seen[string(m.Data)] {
		a.repeated++
	}
	a.seen[string(m.Data)] = true
}

func (a *arrivals) awaitNext() {
	began := time.Now()
	site.Await(a.user.T, "another event", func() error {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.last.Before(began) {
			return errors.New("none has arrived")
		}
		return nil
	})
}

// during runs a step while events flow, and logs its longest pause. It returns how many events were sent again.
func (a *arrivals) during(what string, step func()) (repeated int) {
	a.user.T.Helper()
	a.awaitNext()
	a.mu.Lock()
	a.longest = 0
	a.repeated = 0
	a.mu.Unlock()
	step()
	a.awaitNext()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.user.T.Logf("%s: the longest pause was %s, and %d events were sent again", what, a.longest.Round(10*time.Millisecond), a.repeated)
	return a.repeated
}
