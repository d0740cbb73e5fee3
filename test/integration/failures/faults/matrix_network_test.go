//go:build faults

package faults

import (
	wire "encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/world"
)

func carryBy(p *netfault.Proxy, c netfault.Carrier) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.Carry = c
}

// late delays each chunk by about that much.
func late(latency time.Duration) netfault.Carrier {
	return func(to net.Conn, chunk []byte, _ bool) error {
		<-time.After(latency/2 + rand.N(latency))
		_, err := to.Write(chunk)
		return err
	}
}

// narrow lets so many bytes pass in a second, each connection and direction for itself.
func narrow(bytesPerSecond int) netfault.Carrier {
	return func(to net.Conn, chunk []byte, _ bool) error {
		for len(chunk) > 0 {
			n := min(len(chunk), 1024)
			<-time.After(time.Duration(n) * time.Second / time.Duration(bytesPerSecond))
			if _, err := to.Write(chunk[:n]); err != nil {
				return err
			}
			chunk = chunk[n:]
		}
		return nil
	}
}

// sliced writes pieces of 1 to 50 bytes.
func sliced(to net.Conn, chunk []byte, _ bool) error {
	for len(chunk) > 0 {
		n := min(len(chunk), 1+rand.IntN(50))
		if _, err := to.Write(chunk[:n]); err != nil {
			return err
		}
		chunk = chunk[n:]
	}
	return nil
}

// cutBehind resets all connections after a request of a kind that the broker has got, so that its answer is lost. armed
// counts the cuts that are still to come.
func cutBehind(kind kmsg.Key, p *netfault.Proxy, armed *atomic.Int32) netfault.Carrier {
	return func(to net.Conn, chunk []byte, fromServer bool) error {
		_, err := to.Write(chunk)
		// A request begins with its length and the number of its kind; what is longer than a chunk is not cut.
		if !fromServer && len(chunk) >= 6 && int(wire.BigEndian.Uint32(chunk)) == len(chunk)-4 &&
			kmsg.Key(wire.BigEndian.Uint16(chunk[4:])) == kind && armed.Add(-1) >= 0 {
			p.ResetAfter(0)
		}
		return err
	}
}

// faultyNetwork runs a world through proxies, breaks the network as scene says while there is load, and verifies.
func (f *faultRun) faultyNetwork(name string, scene func(r *world.Running, l *world.Load, postgres, kafka *netfault.Proxy)) {
	f.Helper()
	w := world.New(f.T, world.Newest(f.T), func(cfg *config.Config) { senderTimeout(cfg, 4*time.Second) })
	postgres, kafka := w.ThroughProxies()
	l := f.load(w)
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	l.More(20)
	began := time.Now()
	scene(r, l, postgres, kafka)
	l.Stop()
	duplicates := f.verify(l)
	sessions := r.Bridge.Status().Sessions
	f.note("%s: %s, %d sessions, %d duplicates;", name, short(time.Since(began)), sessions, duplicates)
	if sessions == 1 && duplicates > 0 {
		f.Errorf("%s: %d duplicates within one session, whose producer is idempotent", name, duplicates)
	}
	r.Drain()
}

// mild are faults that a session outlives.
var mild = []struct {
	name  string
	carry netfault.Carrier
}{{"latency 500 ms", late(500 * time.Millisecond)}, {"50 kB/s", narrow(50_000)}, {"slices", sliced}}

// networkBeforePostgres has every fault of a network in front of Postgres.
func networkBeforePostgres(f *faultRun) {
	for _, m := range mild {
		f.faultyNetwork(m.name, func(r *world.Running, l *world.Load, postgres, _ *netfault.Proxy) {
			carryBy(postgres, m.carry)
			l.More(200)
			l.Stop()
			l.W.AwaitCaughtUp()
			if n := r.Bridge.Status().Sessions; n != 1 {
				f.Errorf("%s: %d sessions, want 1", m.name, n)
			}
		})
	}
	f.faultyNetwork("resets", func(r *world.Running, l *world.Load, postgres, _ *netfault.Proxy) {
		for range 10 {
			r.AwaitState(monitor.Streaming)
			before := r.Bridge.Status().Sessions
			postgres.ResetAfter(f.random.IntN(64 << 10))
			world.Await(f.T, "another session", func() error {
				if r.Bridge.Status().Sessions == before {
					return errors.New("still the same")
				}
				return nil
			})
		}
	})
	f.faultyNetwork("black hole", func(r *world.Running, l *world.Load, postgres, _ *netfault.Proxy) {
		postgres.BlackHole()
		began := time.Now()
		world.Await(f.T, "the session to end", func() error {
			if !r.Bridge.Status().LastErrorAt.After(began) {
				return errors.New("it lives")
			}
			return nil
		})
		took := time.Since(began)
		f.note("noticed after %s", short(took))
		f.within("to notice a black hole", took, 5*time.Second) // wal_sender_timeout is 4 s
		postgres.Heal()
		healed := time.Now()
		r.AwaitState(monitor.Streaming)
		f.recovered(l.W, healed, l.W.Postgres().InsertLSN())
	})
}

// networkBeforeKafka has every fault of a network in front of Kafka.
func networkBeforeKafka(f *faultRun) {
	for _, m := range mild {
		f.faultyNetwork(m.name, func(_ *world.Running, l *world.Load, _, kafka *netfault.Proxy) {
			carryBy(kafka, m.carry)
			l.More(200)
			l.Stop()
			l.W.AwaitCaughtUp()
		})
	}
	f.faultyNetwork("resets", func(_ *world.Running, l *world.Load, _, kafka *netfault.Proxy) {
		for round := range 20 {
			l.More(f.random.IntN(30))
			if round%2 == 0 {
				kafka.Reset()
			} else {
				kafka.ResetAfter(f.random.IntN(256)) // in the middle of an acknowledgement
			}
		}
	})
	for _, kind := range []kmsg.Key{kmsg.Produce, kmsg.EndTxn} {
		f.faultyNetwork("20 cut after "+kind.Name(), func(_ *world.Running, l *world.Load, _, kafka *netfault.Proxy) {
			var armed atomic.Int32
			carryBy(kafka, cutBehind(kind, kafka, &armed))
			for range 20 {
				armed.Store(1)
				world.Await(f.T, "a cut", func() error {
					if armed.Load() > 0 {
						return errors.New("no such request")
					}
					return nil
				})
				l.More(10)
			}
		})
	}
	f.faultyNetwork("black hole of 10 s", func(_ *world.Running, l *world.Load, _, kafka *netfault.Proxy) {
		kafka.BlackHole()
		<-time.After(10 * time.Second)
		kafka.Heal()
		healed := time.Now()
		f.recovered(l.W, healed, l.W.Postgres().InsertLSN())
	})
}

// answers stands between a bridge and a broker and gives produce requests other answers than the broker's.
type answers struct {
	upstream string
	listener net.Listener

	mu         sync.Mutex      // guards the following
	code       int16           // of the next answer; 0: the broker's own
	after      bool            // the broker gets the request all the same
	given      int             // how many answers were changed
	refused    map[string]bool // by producer and partition: it was answered with an error that is not tried again
	overtaking map[string]bool // events that such a producer sent to the partition after that
	trace      []string        // all produce requests
}

func newAnswers(t *testing.T, upstream string) *answers {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	a := &answers{upstream: upstream, listener: listener, refused: map[string]bool{}, overtaking: map[string]bool{}}
	var links sync.WaitGroup
	links.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return // at the end of the test
			}
			links.Go(func() { a.serve(client) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		links.Wait()
	})
	return a
}

// arm has the next produce request answered with an error.
func (a *answers) arm(code int16, after bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.code, a.after = code, after
}

func (a *answers) changed() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.given
}

// take returns what the next produce request is to be answered with.
func (a *answers) take() (code int16, after bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	code, after = a.code, a.after
	a.code = 0
	if code != 0 {
		a.given++
	}
	return code, after
}

func (a *answers) serve(client net.Conn) {
	defer client.Close()
	server, err := net.Dial("tcp", a.upstream)
	if err != nil {
		return
	}
	defer server.Close()
	l := &answeredLink{answers: a, client: client, server: server, changes: map[uint32]change{}}
	l.idle = sync.NewCond(&l.mu)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer client.Close()
		l.responses()
	}()
	l.requests()
	_ = server.Close()
	<-done
}

// readFrame returns the next request or response, with its length in front.
func readFrame(conn net.Conn) ([]byte, error) {
	var length [4]byte
	if _, err := readFull(conn, length[:]); err != nil {
		return nil, err
	}
	n := wire.BigEndian.Uint32(length[:])
	if n > 64<<20 {
		return nil, fmt.Errorf("a frame of %d bytes", n)
	}
	frame := make([]byte, 4+n)
	copy(frame, length[:])
	_, err := readFull(conn, frame[4:])
	return frame, err
}
