package seeds

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/lib/wait"
)

// delayed returns a Dialer whose seeds, such as "2s:1", answer after the time in their names.
func delayed(t *testing.T, dials *atomic.Int64, seeds ...string) Dialer {
	return Dialer{Seeds: seeds, Probes: NewProbes(t.Context()), Dial: func(_ context.Context, _, addr string) (net.Conn, error) {
		dials.Add(1)
		host, _, _ := net.SplitHostPort(addr)
		delay, err := time.ParseDuration(host)
		near, far := net.Pipe()
		go func() {
			_, _ = far.Read(make([]byte, 100))
			wait.For(t.Context(), delay)
			_, _ = far.Write([]byte{0})
		}()
		return near, err
	}}
}

func ask(t *testing.T, d Dialer, addr string) error {
	conn, err := d.DialContext(t.Context(), "tcp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, _ = conn.Write([]byte{0})
	_, err = conn.Read(make([]byte, 1))
	return err
}

func TestFiftyClientsConnectTwice(t *testing.T) {
	for name, c := range map[string]struct {
		seeds []string
		addr  string
		want  error
		dials int64
	}{
		"healthy":        {[]string{"1ms:1", "1ms:2"}, "1ms:1", nil, 100},
		"silent seed":    {[]string{"1h:1", "1ms:2"}, "1h:1", ErrSilent, 52},
		"without a port": {[]string{"1h", "1ms"}, "1h:9092", ErrSilent, 52},
		"silent broker":  {[]string{"1ms:2"}, "1h:1", ErrSilent, 52},
		"all are slow":   {[]string{"3s:1", "3s:2"}, "3s:1", nil, 104},
		"the only seed":  {[]string{"5s:1"}, "5s:1", nil, 100},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var dials atomic.Int64
				d := delayed(t, &dials, c.seeds...)
				var clients sync.WaitGroup
				for range 50 {
					clients.Go(func() {
						for range 2 {
							if err := ask(t, d, c.addr); !errors.Is(err, c.want) {
								t.Errorf("got %v, want %v", err, c.want)
							}
						}
					})
				}
				clients.Wait()
				if got := dials.Load(); got > c.dials {
					t.Errorf("got %d connections, want at most %d", got, c.dials)
				}
			})
		})
	}
}

func TestASlowBrokerIsUsedOnceItHasAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := delayed(t, new(atomic.Int64), "4s:1", "1ms:2")
		if err := ask(t, d, "4s:1"); !errors.Is(err, ErrSilent) {
			t.Errorf("got %v, want %v", err, ErrSilent)
		}
		wait.For(t.Context(), 4*time.Second)
		for range 30 {
			if err := ask(t, d, "4s:1"); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestConsumeHasTheSameFiles(t *testing.T) {
	for _, name := range []string{"dialer.go", "probes.go"} {
		ours, err := os.ReadFile(name)
		theirs, errTheirs := os.ReadFile("../../../consume/internal/seeds/" + name)
		if err := errors.Join(err, errTheirs); err != nil || !bytes.Equal(ours, theirs) {
			t.Errorf("copy %s to consume/internal/seeds (%v)", name, err)
		}
	}
}
