package daemon

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlySilenceEndsALimitedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const answers, pause = 3, upkeepTimeout - time.Second
		client, server := net.Pipe()
		go func() {
			for range answers {
				_, _ = server.Write([]byte{0}) // a failure shows in the count
				<-time.After(pause)
			}
		}()
		began := time.Now()
		got, err := io.ReadAll(&limitedConn{Conn: client})
		took, want := time.Since(began), (answers-1)*pause+upkeepTimeout
		if len(got) != answers || err == nil || took != want {
			t.Errorf("got %d answers and %v after %s, want %d and an error after %s", len(got), err, took, answers, want)
		}
	})
}
