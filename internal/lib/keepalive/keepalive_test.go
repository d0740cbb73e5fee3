package keepalive

import (
	"bytes"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// messages returns a message of each type, with a body that looks like the type of ReadyForQuery.
func messages(types string) (stream []byte) {
	for _, kind := range []byte(types) {
		stream = append(stream, kind, 0, 0, 0, 5, readyForQuery)
	}
	return stream
}

// stumbling returns one byte at a time, each after a timeout.
type stumbling struct {
	io.Reader
	failed bool
}

func (s *stumbling) Read(p []byte) (int, error) {
	s.failed = !s.failed
	if s.failed {
		return 0, iotest.ErrTimeout
	}
	return s.Reader.Read(p[:1])
}

func filter(socket io.Reader) []byte {
	r := newReader(socket, func() {})
	var got bytes.Buffer
	for {
		if _, err := got.ReadFrom(r); !errors.Is(err, iotest.ErrTimeout) {
			return got.Bytes()
		}
	}
}

func TestOnlyAnswersToASyncAreDropped(t *testing.T) {
	for sent, want := range map[string]string{
		"RSKZTDCZIZEZ": "RSKZTDCZIZEZ",
		"RZZZTDCZZCZ":  "RZTDCZCZ",
		"RZNZSZAZCSZ":  "RZNSACSZ",
	} {
		if got := filter(bytes.NewReader(messages(sent))); !bytes.Equal(got, messages(want)) {
			t.Errorf("%s: got %q, want %s", sent, got, want)
		}
	}
}

func FuzzTimeoutsChangeNothing(f *testing.F) {
	f.Add(messages("RZZNZTDCZZ"))
	f.Add([]byte("HTTP/1.1 400 Bad Request"))
	f.Fuzz(func(t *testing.T, stream []byte) {
		want := filter(bytes.NewReader(stream))
		if got := filter(&stumbling{Reader: bytes.NewReader(stream)}); !bytes.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestOnlyASilentConnectionSendsSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		w := &writer{socket: client, answers: &reader{ready: true}, whileBusy: []byte("busy")}
		w.answered()
		go func() {
			defer client.Close()
			for range 4 {
				_, _ = io.WriteString(w, "Q")
				<-time.After(7 * time.Second)
			}
			<-time.After(15 * time.Second)
			w.answered()
			<-time.After(20 * time.Second)
		}()
		got, err := io.ReadAll(server)
		if want := "QQQQbusy" + strings.Repeat(syncMessage, 2); err != nil || string(got) != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	})
}

func TestReadingAheadIsLimitedAndChangesNothing(t *testing.T) {
	row := append([]byte{'D', 0, 0x10, 0, 4}, bytes.Repeat([]byte("payload "), 1<<17)...)
	answer := append(bytes.Repeat(row, 40), messages("CZ")...)
	socket := bytes.NewReader(append(answer, messages("ZZ")...))
	r := newReader(socket, func() {})
	for range 2 * maxAhead {
		r.readAhead()
	}
	if left := socket.Len() >> 20; left < 7 || left > 8 {
		t.Errorf("%d of 40 MiB are left, want about 8", left)
	}
	var got bytes.Buffer
	for err := error(nil); err == nil; r.readAhead() {
		_, err = io.CopyN(&got, r, 700_001)
	}
	if !bytes.Equal(got.Bytes(), answer) {
		t.Errorf("got other bytes: %d of %d", got.Len(), len(answer))
	}
}
