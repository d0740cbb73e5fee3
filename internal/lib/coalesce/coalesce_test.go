package coalesce

import (
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// reader counts each byte as one output. The byte '(' leaves a unit open.
type reader struct {
	conn    *Conn
	pending int
	since   time.Time // when the first pending byte was read
	open    bool

	reads, flushes, flushed int
	longest                 time.Duration
}

func (r *reader) Pending() bool { return r.pending > 0 }
func (r *reader) Partial() bool { return r.open }

func (r *reader) Flush() {
	r.flushes++
	r.flushed += r.pending
	r.longest = max(r.longest, time.Since(r.since))
	r.pending = 0
}

func (r *reader) run() error {
	buffer := make([]byte, 64<<10)
	for {
		n, err := r.conn.Read(buffer)
		if err != nil {
			return err
		}
		r.reads++
		if r.pending == 0 {
			r.since = time.Now()
		}
		r.pending += n
		r.open = buffer[n-1] == '('
	}
}

// feed runs a reader on conn until write has returned and closed peer.
func feed(t *testing.T, conn, peer net.Conn, interval time.Duration, write func(r *reader, send func(string))) *reader {
	t.Helper()
	r := &reader{conn: Wrap(conn)}
	r.conn.Start(r, interval)
	ended := make(chan error, 1)
	go func() { ended <- r.run() }()
	write(r, func(text string) {
		if _, err := peer.Write([]byte(text)); err != nil {
			t.Error(err)
		}
	})
	peer.Close()
	if err := <-ended; !errors.Is(err, io.EOF) {
		t.Errorf("the reader ended with %v, want EOF", err)
	}
	return r
}

func TestFlushesAreBoundedAndPrompt(t *testing.T) {
	const interval, inputs = 5 * time.Millisecond, 5000
	for _, rate := range []int{10, 100, 200, 1000, 100_000} {
		synctest.Test(t, func(t *testing.T) {
			conn, peer := net.Pipe()
			random := rand.New(rand.NewPCG(1, uint64(rate)))
			began := time.Now()
			r := feed(t, conn, peer, interval, func(_ *reader, send func(string)) {
				for range inputs {
					<-time.After(time.Duration(random.ExpFloat64() * float64(time.Second) / float64(rate)))
					send("x")
				}
				<-time.After(interval + 1)
			})
			most := int(time.Since(began)/interval) + burst
			if r.flushed != inputs || r.flushes > most || r.longest > interval {
				t.Errorf("%d/s: %d inputs in %d flushes, which waited up to %s; want %d in at most %d", rate, r.flushed, r.flushes, r.longest, inputs, most)
			}
			if rate == 10 && r.longest > 0 {
				t.Errorf("an input of a light load waited for %s", r.longest)
			}
		})
	}
}

func TestAnIntervalOfZeroDelaysNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, peer := net.Pipe()
		r := feed(t, conn, peer, 0, func(_ *reader, send func(string)) {
			for range 100 {
				send("(")
			}
			synctest.Wait()
		})
		if r.flushes != 100 || r.longest != 0 {
			t.Errorf("%d flushes, with a wait of %s; want 100 at once", r.flushes, r.longest)
		}
	})
}

func TestAUnitIsFlushedWhole(t *testing.T) {
	const interval = 50 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		conn, peer := net.Pipe()
		feed(t, conn, peer, interval, func(r *reader, send func(string)) {
			for range 10 {
				send("(")
			}
			send(")")
			synctest.Wait()
			if r.flushes != 1 || r.flushed != 11 {
				t.Errorf("%d inputs in %d flushes, want 11 in one, at once", r.flushed, r.flushes)
			}
			<-time.After(time.Second)
			send("(")
			<-time.After(interval)
			synctest.Wait()
			if r.flushed != 12 {
				t.Error("a unit that does not end waits for longer than the interval")
			}
		})
	})
}

func TestTheDeadlineOfTheUserEndsAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, peer := net.Pipe()
		defer peer.Close()
		r := &reader{conn: Wrap(conn)}
		r.conn.Start(r, time.Minute)
		ended := make(chan error, 1)
		go func() { ended <- r.run() }()
		for range burst + 1 {
			if _, err := peer.Write([]byte("x")); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		began := time.Now()
		if err := r.conn.SetReadDeadline(time.Unix(1, 0)); err != nil {
			t.Fatal(err)
		}
		if err := <-ended; !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) > 0 || r.flushes != burst {
			t.Errorf("got %v after %s and %d flushes, want the deadline at once, after %d", err, time.Since(began), r.flushes, burst)
		}
	})
}
