//go:build python

package sqs

import (
	"fmt"
	"io"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// `make test-all PART=services` has copied the consumer out of the guide.
func TestTheConsumerInPython(t *testing.T) {
	s := standardQueue.newShop(t, site.WAL)
	s.Check(s.Consumer.Send(t.Context(), "from the console"))
	var deleted atomic.Int64
	s.SetScript(func(r queues.Request) queues.Fault {
		if r.Action == "DeleteMessage" {
			deleted.Add(1)
		}
		return queues.Fault{}
	})
	s.writeOddRows()
	s.Run()
	cmd := exec.Command(repo.Path(".cache/python/bin/python"), "-u", repo.Path(".cache/sqs/consumer.py"))
	cmd.Env = append(cmd.Environ(), "AWS_ENDPOINT_URL="+s.Front.URL, "QUEUE_URL="+s.URL, "PYTHONUTF8=1")
	consumer := site.Launch(t, cmd, io.Discard)
	site.Await(t, "the consumer", func() error {
		if n := deleted.Load(); n < oddRows+1 && !consumer.Ended() {
			return fmt.Errorf("it has deleted %d messages", n)
		}
		return nil
	})
	for _, want := range []string{
		`topic='', key=None, payload=b'from the console'`,
		"topic='" + s.Topic() + "'",
		`key=b'plain', payload=b'{"text": "\xc3\xa4 <\xe2\x82\xac> & \xf0\x9f\x98\x80"}'`,
		`key=b'binary', payload=b'\x00\xff'`,
		`key=b'empty', payload=b''`,
		`key=b'tombstone', payload=None`,
		`key=b'noncharacter', payload=b'"\xef\xbf\xbf"'`,
		`key=b'm\xc3\xbcller & s\xc3\xb6hne+', payload=b' \t\r\n'`,
		`key=b'` + strings.Repeat("k", 5000) + `', payload=b'null'`,
		`key=b'', payload=b'""'`,
		`key=None, payload=b'\x1b'`,
		`key=b'\xff\x00', payload=b'headers'`,
		`'AWS.h 20': 'ü&=20'`,
	} {
		consumer.AwaitOutput(want)
	}
}
