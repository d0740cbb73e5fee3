package replication

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/event"
)

// dataMessage is a message of an output plugin, as the server sends it.
func dataMessage(data []byte) []byte {
	const headers = 4 + 25
	b := append(binary.BigEndian.AppendUint32([]byte{'d'}, uint32(headers+len(data))), pglogrepl.XLogDataByteID)
	return append(append(b, make([]byte, 24)...), data...)
}

// joinParts makes a stream hand messages that are larger than its buffer to a function that joins them, and checks what it is told.
func joinParts(t *testing.T, s *Stream) {
	t.Helper()
	var whole []byte
	left := 0
	s.OnLargeMessage(func(part []byte, rest int) []byte {
		if left > 0 && len(part)+rest != left {
			t.Errorf("a part of %d bytes, and %d to come, where %d were left", len(part), rest, left)
		}
		if left == 0 {
			whole = nil
		}
		whole, left = append(whole, part...), rest
		return whole
	})
}

func TestLargeMessagesComeInParts(t *testing.T) {
	const buffer = 1 << 10
	var wire []byte
	var want [][]byte
	for size := 1; size < 5*buffer; size += 37 {
		data := bytes.Repeat([]byte{byte(size)}, size)
		want, wire = append(want, data), append(wire, dataMessage(data)...)
	}
	for _, reads := range [][]byte{nil, {0}, {200, 3, 70}} {
		s := &Stream{frames: newFrames(&chunked{in: bytes.NewReader(wire), sizes: reads}, buffer)}
		joinParts(t, s)
		for _, data := range want {
			m, err := s.Receive()
			if err != nil || !bytes.Equal(m.Data, data) {
				t.Fatalf("reads of %v, message of %d bytes: got %d, %v", reads, len(data), len(m.Data), err)
			}
		}
		if len(s.frames.buf) != buffer {
			t.Errorf("the buffer has grown to %d bytes", len(s.frames.buf))
		}
	}
}

// Interrupt may come between any two bytes of a large message: it goes on after that, and nothing says that more is there.
func TestLargeMessagesAreInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer client.Close()
		s := &Stream{frames: newFrames(client, 256)}
		joinParts(t, s)
		data := bytes.Repeat([]byte("0123456789"), 100)
		wire := dataMessage(data)
		go func() {
			for _, b := range wire { // one each millisecond
				<-time.After(time.Millisecond)
				_, _ = server.Write([]byte{b}) // in memory
			}
		}()
		interrupts := 0
		for {
			_ = client.SetReadDeadline(time.Now().Add(1500 * time.Microsecond)) // it is open
			m, err := s.Receive()
			if err == nil {
				if !bytes.Equal(m.Data, data) {
					t.Errorf("%d bytes arrived, want %d", len(m.Data), len(data))
				}
				break
			}
			if !errors.Is(err, ErrInterrupted) || s.More() {
				t.Fatalf("after %d interrupts: %v, more %t", interrupts, err, s.More())
			}
			interrupts++
		}
		if interrupts < len(data)/2 {
			t.Errorf("%d interrupts in a message of %d bytes", interrupts, len(wire))
		}
	})
}

// The context is in the server's language, and lines of other functions may quote data that looks like an LSN.
func TestTheChangeThatTheServerCannotSend(t *testing.T) {
	for where, want := range map[string]event.LSN{
		`slot "shop", output plugin "pgoutput", in the change callback, associated LSN 0/1B86D68`:                                  0x1B86D68,
		"PL/pgSQL function f(text) \"12/24\"\n" + `Slot »shop«, Ausgabe-Plugin »pgoutput«, im Callback change, zugehörige LSN A/1`: 0xA00000001,
		`slot "shop", output plugin "pgoutput", in the startup callback`:                                                           0,
		`12/24`: 0,
		``:      0,
	} {
		err := (&Stream{cfg: Config{Slot: "shop"}}).serverError(&pgconn.PgError{SeverityUnlocalized: "ERROR", Code: "22P05", Message: "secret", Where: where})
		refused, ok := errors.AsType[*ServerError](err)
		if !ok || refused.Change != want || refused.Err.Where != "" || refused.Err.Message == "secret" {
			t.Errorf("%s: %#v, want the change at %s and no text", where, err, want)
		}
	}
	if _, ok := errors.AsType[*ServerError]((&Stream{}).serverError(&pgconn.PgError{SeverityUnlocalized: "FATAL"})); ok {
		t.Error("a FATAL error was taken for one that leaves the connection")
	}
}
