package daemon

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlySilenceEndsALimitedConnection(t *testing.T) {
	const pause = upkeepTimeout - time.Second
	for name, c := range map[string]struct {
		answers           int
		sessionEnds, want time.Duration
	}{
		"no answer":      {0, time.Hour, shortSilence},
		"slow answers":   {3, time.Hour, 2*pause + upkeepTimeout},
		"a lost session": {1, shortSilence + time.Second, 2 * shortSilence},
	} {
		synctest.Test(t, func(t *testing.T) {
			client, server := net.Pipe()
			for i := range c.answers {
				time.AfterFunc(time.Duration(i)*pause, func() { _, _ = server.Write([]byte{0}) }) // a failure shows in the count
			}
			began := time.Now()
			got, err := io.ReadAll(&limitedConn{Conn: client, suspect: func() bool { return time.Since(began) > c.sessionEnds }})
			if took := time.Since(began); len(got) != c.answers || err == nil || took != c.want {
				t.Errorf("%s: got %d answers and %v after %s, want %d and an error after %s", name, len(got), err, took, c.answers, c.want)
			}
		})
	}
}
