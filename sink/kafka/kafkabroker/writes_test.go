package kafkabroker

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestAWriteTimesOutOnlyWithoutProgress(t *testing.T) {
	const pieces, timeout = 10, 10 * time.Second
	for name, test := range map[string]struct {
		taken int            // pieces, one in 4 seconds
		after func(net.Conn) // is called after 5 seconds
		want  error
		took  time.Duration
	}{
		"slow":          {pieces, func(net.Conn) {}, nil, 40 * time.Second},
		"silent":        {3, func(net.Conn) {}, os.ErrDeadlineExceeded, 12*time.Second + timeout},
		"canceled":      {pieces, func(c net.Conn) { _ = c.SetWriteDeadline(time.Now()) }, os.ErrDeadlineExceeded, 5 * time.Second},
		"client closed": {pieces, func(c net.Conn) { _ = c.SetDeadline(time.Now()) }, os.ErrDeadlineExceeded, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				conn := &renewingConn{Conn: near}
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					for range test.taken {
						<-time.After(4 * time.Second)
						_, _ = io.CopyN(io.Discard, far, writePiece)
					}
				}()
				time.AfterFunc(5*time.Second, func() { test.after(conn) })
				began := time.Now()
				_ = conn.SetWriteDeadline(began.Add(timeout))
				_, err := conn.Write(make([]byte, pieces*writePiece))
				if took := time.Since(began); !errors.Is(err, test.want) || took != test.took {
					t.Errorf("got %v after %v, want %v after %v", err, took, test.want, test.took)
				}
				_ = conn.Close()
				<-ended
			})
		})
	}
}
