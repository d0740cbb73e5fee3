package walsender_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

func TestStatusUpdates(t *testing.T) {
	var seen []event.LSN
	var srv *walsender.Server
	c := walsender.Config{OnStatusUpdate: func(walsender.StatusUpdate) { seen = append(seen, srv.Confirmed()) }}
	bubble(t, c, func(t *testing.T, s *walsender.Server) {
		srv = s
		conn := stream(t, srv, 0)
		sent := time.Now()
		for _, lsn := range []event.LSN{walStart + 80, walStart + 40} {
			confirm(t, conn, lsn, false)
		}
		if got, want := srv.Confirmed(), walStart+80; got != want {
			t.Errorf("Confirmed: got %s, want %s: it never goes back", got, want)
		}
		if want := []event.LSN{walStart, walStart + 80}; !slices.Equal(seen, want) {
			t.Errorf("OnStatusUpdate saw %s confirmed, want %s", seen, want)
		}
		pid := srv.Holder().PID()
		want := []walsender.StatusUpdate{
			{PID: pid, Write: walStart + 80, Flush: walStart + 80, Apply: walStart + 80, At: sent, Sent: walStart},
			{PID: pid, Write: walStart + 40, Flush: walStart + 40, Apply: walStart + 40, At: sent, Sent: walStart},
		}
		if got := srv.Updates(); !slices.Equal(got, want) {
			t.Errorf("Updates:\n got %+v\nwant %+v", got, want)
		}
	})
}

// TestScriptedMessages: those that a test sends where a real server may.
func TestScriptedMessages(t *testing.T) {
	bubble(t, walsender.Config{}, func(t *testing.T, srv *walsender.Server) {
		conn := stream(t, srv, 0)
		expect(t, conn, keepalive(walStart, false))
		confirm(t, conn, walStart, false)
		foreign := srv.AdvanceWAL(500)
		expect(t, conn, keepalive(foreign, false))
		confirm(t, conn, walStart, false)
		expect(t, conn, keepalive(foreign, false)) // not confirmed yet
		confirm(t, conn, foreign, false)

		tx := srv.Commit(walsender.Tx{walsender.Keepalive(true), insert("a"), walsender.Keepalive(false)})
		expect(t, conn, fmt.Sprintf("begin %d %s at %s", tx.Xid, tx.CommitLSN, foreign),
			keepalive(tx.CommitLSN, true), "relation outbox with 1 columns at 0/0",
			fmt.Sprintf("insert a at %s", foreign), keepalive(tx.CommitLSN, false), commit(tx))
		expectNothing(t, conn) // the server waits for the reply to its first
		confirm(t, conn, foreign, false)
		expect(t, conn, keepalive(tx.EndLSN, false))

		srv.Holder().SendKeepalive(walStart, true)
		expect(t, conn, keepalive(walStart, true))
		srv.Holder().SendXLogData(7, 7, pgoutput.AppendMessage(nil, false, 7, "p", []byte("m")))
		expect(t, conn, "message 0/7 p m at 0/7")
	})
}

func TestKeepaliveAfterCommit(t *testing.T) {
	bubble(t, walsender.Config{KeepaliveAfterCommit: true}, func(t *testing.T, srv *walsender.Server) {
		a := srv.Commit(walsender.Tx{insert("a")})
		b := srv.Commit(walsender.Tx{insert("b")})
		conn := stream(t, srv, 0)
		expect(t, conn, transaction(a, walStart, "a", true)...)
		expect(t, conn, keepalive(a.EndLSN, false))
		expect(t, conn, transaction(b, a.EndLSN, "b", false)...)
		expect(t, conn, keepalive(b.EndLSN, false))
		expectNothing(t, conn)
		conn.Close(t.Context())
		synctest.Wait()
		conn = stream(t, srv, b.CommitLSN)
		expect(t, conn, keepalive(a.EndLSN, false)) // a is read again, and skipped
		expect(t, conn, transaction(b, a.EndLSN, "b", true)...)
	})
}

func TestHold(t *testing.T) {
	bubble(t, walsender.Config{}, func(t *testing.T, srv *walsender.Server) {
		srv.Hold(3)
		tx := srv.Commit(walsender.Tx{insert("a"), insert("b")})
		conn := stream(t, srv, 0)
		expect(t, conn, fmt.Sprintf("begin %d %s at %s", tx.Xid, tx.CommitLSN, walStart),
			"relation outbox with 1 columns at 0/0", fmt.Sprintf("insert a at %s", walStart))
		expectNothing(t, conn)
		confirm(t, conn, walStart, true)
		expect(t, conn, keepalive(tx.CommitLSN, false)) // in the middle of the transaction
		srv.Release()
		expect(t, conn, "insert b at 0/1500040", commit(tx), keepalive(tx.EndLSN, false))
	})
}

func TestSenderTimeout(t *testing.T) {
	bubble(t, walsender.Config{SenderTimeout: time.Minute}, func(t *testing.T, srv *walsender.Server) {
		conn := stream(t, srv, 0)
		expect(t, conn, keepalive(walStart, false))
		begin := time.Now()
		<-time.After(20 * time.Second)
		confirm(t, conn, walStart, false)
		msg, err := conn.ReceiveMessage(context.Background())
		if err != nil {
			t.Fatal(err)
		}
		got, err := pglogrepl.ParsePrimaryKeepaliveMessage(msg.(*pgproto3.CopyData).Data[1:])
		if err != nil {
			t.Fatal(err)
		}
		asked := begin.Add(50 * time.Second) // half of the timeout after the last word
		if got.ServerWALEnd != pglogrepl.LSN(walStart) || !got.ReplyRequested || !got.ServerTime.Equal(asked) || !time.Now().Equal(asked) {
			t.Errorf("keepalive: got %+v at %s, want a request for a reply at %s", got, time.Now(), asked)
		}
		expect(t, conn, "failed: unexpected EOF")
		if got, want := time.Since(begin), 80*time.Second; got != want {
			t.Errorf("gave up after %s, want %s", got, want)
		}
		if srv.Holder() != nil {
			t.Error("the slot is still held")
		}
	})
}

// TestClientDoesNotRead: with full buffers time goes on, and status updates alone keep the connection alive.
func TestClientDoesNotRead(t *testing.T) {
	c := walsender.Config{SenderTimeout: 10 * time.Second, BufferSize: 256}
	bubble(t, c, func(t *testing.T, srv *walsender.Server) {
		conn := stream(t, srv, 0)
		var tx walsender.Tx
		for range 100 {
			tx = append(tx, insert("a"))
		}
		end := srv.Commit(tx)
		for range 30 {
			<-time.After(time.Second)
			confirm(t, conn, walStart, false)
		}
		got := 0
		for m := ""; m != commit(end); {
			m = receive(t, conn)
			if strings.HasPrefix(m, "failed") {
				t.Fatal(m)
			}
			if strings.HasPrefix(m, "insert") {
				got++
			}
		}
		if got != len(tx) {
			t.Errorf("received %d inserts, want %d", got, len(tx))
		}
	})
}
