package main

import (
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// relayMeter measures the CPU of a relay, and what the relay causes in Postgres. That is the CPU of the postmaster, which accepts
// connections, and of all processes that it starts after newRelayMeter. So the writers must connect before, and stay connected.
type relayMeter struct {
	postmaster int
	others     []int // the background processes, and the backends of the writers and of the harness
}

// relayUsage is CPU time so far, in seconds. Only the difference of two has a meaning.
type relayUsage struct {
	at              time.Time
	relay, postgres float64
	broker          float64
	requests        int64 // of the relay to the broker
}

func newRelayMeter(postmaster int) (relayMeter, error) {
	others, err := children(postmaster)
	return relayMeter{postmaster, others}, err
}

func (m relayMeter) read(relay int) (relayUsage, error) {
	var postgres float64
	var err error
	for range 10 {
		if postgres, err = m.postgresCPU(); err == nil {
			break
		}
	}
	own, ownErr := runTime(relay)
	return relayUsage{at: time.Now(), relay: own, postgres: postgres}, errors.Join(err, ownErr)
}

// readWithBroker adds the CPU of the broker, which also serves the consumer, and the relay's requests.
func (m relayMeter) readWithBroker(relay int, broker *servers.Broker) (relayUsage, error) {
	u, err := m.read(relay)
	if err != nil {
		return u, err
	}
	if u.broker, err = runTime(broker.PID()); err != nil {
		return u, err
	}
	addr, err := netip.ParseAddrPort(broker.Addr())
	if err != nil {
		return u, err
	}
	u.requests, err = segmentsSent(relay, int(addr.Port()))
	return u, err
}

// postgresCPU fails if a backend ends meanwhile. Backends that have ended before are counted in ticks, and all others exactly.
func (m relayMeter) postgresCPU() (float64, error) {
	backends, err := children(m.postmaster)
	if err != nil {
		return 0, err
	}
	total, err := childrenCPU(m.postmaster)
	if err != nil {
		return 0, err
	}
	for _, pid := range append(backends, m.postmaster) {
		if slices.Contains(m.others, pid) {
			continue
		}
		seconds, err := runTime(pid) // if it is still there, childrenCPU has not counted it
		if err != nil {
			return 0, err
		}
		total += seconds
	}
	return total, nil
}
