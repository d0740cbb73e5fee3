// Package contact explains why a process has not reached a Kafka cluster yet, and names the setting.
//
// The error of a request seldom says that: kgo repeats the request, and at a deadline returns only the error of the context. So a Record
// watches the connections. It changes no request and no retry, and explains nothing once an advertised broker has answered.
package contact

import (
	"context"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/sink/kafka/seeds"
)

// stage is how far the best connection to an address has come.
type stage int

const (
	dialed  stage = iota
	greeted       // it has answered ApiVersions, which needs no login
	served        // it has answered a request after the login
)

// address is what is known of a seed or of an advertised broker.
type address struct {
	stage   stage
	failure error // the last one at this stage, or nil
}

// Record is what the clients with the same brokers and login have seen. It is a kgo.Hook, and safe for concurrent use.
type Record struct {
	kafka config.Kafka
	made  atomic.Bool

	mu        sync.Mutex
	addresses map[string]address
}

// Records are those of a process. The zero value has none yet.
type Records struct{ byAccess sync.Map }

// Of returns the Record for k. access identifies its brokers and its login. If all is nil, it is a new one.
func (all *Records) Of(k config.Kafka, access string) *Record {
	r := &Record{kafka: k, addresses: map[string]address{}}
	if all == nil {
		return r
	}
	shared, _ := all.byAccess.LoadOrStore(access, r)
	return shared.(*Record)
}

// Made reports whether a broker has answered at its advertised address.
func (r *Record) Made() bool { return r.made.Load() }

// Watch returns dial, with its attempts recorded.
func (r *Record) Watch(dial seeds.DialFunc) seeds.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		r.reach(addr, dialed)
		conn, err := dial(ctx, network, addr)
		if err != nil && ctx.Err() == nil {
			r.fail(addr, err)
		}
		return conn, err
	}
}

// OnBrokerConnect implements kgo.HookBrokerConnect. It records a refused login. Other errors here may be those of a server of tokens.
func (r *Record) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if match.Of[*kerr.Error](err) {
		r.fail(addrOf(broker), err)
	}
}

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (r *Record) OnBrokerWrite(broker kgo.BrokerMetadata, _ int16, _ int, _, _ time.Duration, err error) {
	if hungUp(err) {
		r.fail(addrOf(broker), err)
	}
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (r *Record) OnBrokerRead(broker kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if r.Made() {
		return
	}
	endedByClient := match.Is(context.Canceled, context.DeadlineExceeded, kgo.ErrClientClosed, net.ErrClosed)(err)
	switch request := kmsg.Key(key); {
	case endedByClient:
	case err != nil:
		r.fail(addrOf(broker), err)
	case request == kmsg.ApiVersions, request == kmsg.SASLHandshake, request == kmsg.SASLAuthenticate:
		r.reach(addrOf(broker), greeted)
	case broker.NodeID < 0: // a seed
		r.reach(addrOf(broker), served)
	default:
		r.made.Store(true)
	}
}

func addrOf(broker kgo.BrokerMetadata) string {
	return net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
}

func (r *Record) reach(addr string, s stage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if a, known := r.addresses[addr]; !known || s > a.stage {
		r.addresses[addr] = address{stage: s}
	}
}

func (r *Record) fail(addr string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.addresses[addr] = address{stage: r.addresses[addr].stage, failure: err}
}
