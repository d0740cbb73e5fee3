package contract

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/event"
)

func sqlState(err error) string {
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refused.Code
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

// keepalive returns the next keepalive. Postgres 14 may send an empty transaction before it.
func (c *client) keepalive() message {
	c.t.Helper()
	m := c.receive(patience)
	for m.wal != nil {
		m = c.receive(patience)
	}
	if !m.keepalive {
		c.t.Fatalf("received %s, want a keepalive", m.words)
	}
	return m
}

// quiet counts the messages of the next moment. The stream must not end.
func (c *client) quiet() (n int) {
	c.t.Helper()
	for end := time.Now().Add(moment); time.Now().Before(end); n++ {
		if m := c.receive(time.Until(end)); m.words == "nothing" {
			return n
		} else if m.words != "" {
			c.t.Fatalf("received %s, want silence", m.words)
		}
	}
	return n
}

// testKeepalives: a client that has not confirmed all WAL is told how far that is, also if it has no events.
func testKeepalives(t *testing.T, s Server) {
	const few = 5 // a real server writes some WAL by itself, and Postgres 14 sends empty transactions
	c := stream(t, s, 0)
	c.confirm(s.Confirmed(t), true)
	if m := c.keepalive(); m.reply {
		t.Error("the answer asks for an answer")
	}
	for _, tx := range []Tx{{{Kind: Other}}, {row("a")}} {
		before := s.Confirmed(t)
		s.Commit(t, tx)
		end := before
		if tx[0].Kind == Row {
			end = c.until("a")[0].end
		}
		var last event.LSN
		for last <= before || last < end {
			last = c.keepalive().lsn
		}
		if n := c.quiet(); n > few {
			t.Errorf("%d keepalives came at once, without an answer", n)
		}
		c.confirm(last, false)
		await(t, "the slot to move", func() bool { return s.Confirmed(t) == last })
		if n := c.quiet(); n > few {
			t.Errorf("%d keepalives came although all is confirmed", n)
		}
	}
}

// testSenderTimeout: a silent client is asked after half of wal_sender_timeout, and disconnected after all of it.
func testSenderTimeout(t *testing.T, s Server) {
	c := stream(t, s, 0)
	began := time.Now()
	for !c.receive(patience).reply {
	}
	if took := time.Since(began); took < senderTimeout*4/10 {
		t.Errorf("the client was asked after %s", took)
	}
	c.mustReceive("EOF")
	if took := time.Since(began); took < senderTimeout*9/10 {
		t.Errorf("the client was disconnected after %s", took)
	}
	awaitFree(t, s)
}

// testHeld: a slot has one reader, and is free as soon as that one's connection breaks.
func testHeld(t *testing.T, s Server) {
	first, second := stream(t, s, 0), connect(t, s)
	if pid := s.Holder(t); pid != first.PID() {
		t.Errorf("PID %d holds the slot, want %d", pid, first.PID())
	}
	err := second.start(0)
	if sqlState(err) != "55006" || !strings.Contains(fmt.Sprint(err), fmt.Sprint(first.PID())) {
		t.Errorf("the second START_REPLICATION: %v, want 55006 with PID %d", err, first.PID())
	}
	_ = first.Conn().Close() // without a goodbye
	awaitFree(t, s)
	if err := second.start(0); err != nil {
		t.Errorf("START_REPLICATION with a free slot: %v", err)
	}
}

// testRefused: a command that fails leaves the connection usable.
func testRefused(t *testing.T, s Server) {
	const start = "START_REPLICATION SLOT "
	c := connect(t, s)
	for sql, code := range map[string]string{
		start + Slot + "s LOGICAL 0/0 (proto_version '1', publication_names 'ferry')": "42704",
		start + Slot + " LOGICAL 0/0 (proto_version '1')":                             "22023",
		start + Slot + " LOGICAL nonsense":                                            "42601",
		"TIMELINE_HISTORY 7":                                                          "58P01",
		"SHOW no_such_setting":                                                        "42704",
	} {
		if _, err := c.Exec(t.Context(), sql).ReadAll(); sqlState(err) != code {
			t.Errorf("%s: got %v, want %s", sql, err, code)
		}
	}
	system, err := pglogrepl.IdentifySystem(t.Context(), c.PgConn)
	if err != nil || system.SystemID == "" || system.Timeline != 1 || event.LSN(system.XLogPos) < s.Confirmed(t) {
		t.Errorf("IDENTIFY_SYSTEM: %+v, %v", system, err)
	}
	if err := c.start(0); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Exec(t.Context(), "SHOW wal_level").ReadAll(); sqlState(err) != "08P01" {
		t.Errorf("a query inside of a stream: got %v, want 08P01", err)
	}
}

// testCopyDone: a client can end the stream, and then send other commands. Later status updates do not count. Another stream on the same
// connection ends at once: Postgres does not forget that the client has ended one.
func testCopyDone(t *testing.T, s Server) {
	s.Commit(t, Tx{row("a")})
	c := stream(t, s, 0)
	end := c.mustRead("a")[0].end
	before := s.Confirmed(t)
	if _, err := pglogrepl.SendStandbyCopyDone(t.Context(), c.PgConn); err != nil {
		t.Fatal(err)
	}
	c.confirm(end, false)
	if _, err := pglogrepl.IdentifySystem(t.Context(), c.PgConn); err != nil {
		t.Errorf("a command after the stream: %v", err)
	}
	if got, pid := s.Confirmed(t), s.Holder(t); got != before || pid != 0 {
		t.Errorf("after the stream PID %d holds the slot at %s, want it free at %s", pid, got, before)
	}
	if err := c.start(0); err != nil {
		t.Fatal(err)
	}
	c.mustReceive("COPY 0", "START_REPLICATION", "ReadyForQuery")
}

// testTerminate: pg_terminate_backend says so.
func testTerminate(t *testing.T, s Server) {
	c := stream(t, s, 0)
	s.Terminate(t, c.PID())
	c.mustReceive("FATAL 57P01")
	awaitFree(t, s)
}

// testShutdown: a fast shutdown ends all sessions but the stream. That one ends when the client has confirmed the end of the WAL.
func testShutdown(t *testing.T, s Server) {
	idle, c := connect(t, s), stream(t, s, 0)
	s.Commit(t, Tx{row("a")})
	end := c.mustRead("a")[0].end
	c.confirm(end, false)
	s.Commit(t, Tx{{Kind: Other}})
	s.Shutdown(t)
	idle.mustReceive("FATAL 57P01")
	if _, err := s.Connect(t); sqlState(err) != "57P03" {
		t.Errorf("connect during a shutdown: %v, want 57P03", err)
	}
	for range 3 { // a client that confirms only commits is asked for ever
		for !c.receive(patience).reply {
		}
		c.confirm(end, false)
	}
	m := c.receive(patience)
	for ; m.keepalive; m = c.receive(patience) {
		end = m.lsn
		c.confirm(end, false)
	}
	if m.words != "COPY 0" {
		t.Errorf("received %s, want COPY 0", m.words)
	}
	c.mustReceive("EOF")
	s.Start(t)
	if got := s.Confirmed(t); got > end {
		t.Errorf("confirmed_flush_lsn is %s after the restart, the client confirmed %s", got, end)
	}
	s.Commit(t, Tx{row("b")})
	if txs := words(stream(t, s, end).until("b")); txs != "+ b" {
		t.Errorf("received %s after the restart, want + b", txs)
	}
}

// testCrash: what was not confirmed comes again. What was confirmed may too.
func testCrash(t *testing.T, s Server) {
	s.Commit(t, Tx{row("a")})
	s.Commit(t, Tx{row("b")})
	c := stream(t, s, 0)
	end := c.mustRead("a,b")[0].end
	c.confirm(end, false)
	await(t, "the slot to move", func() bool { return s.Confirmed(t) == end })
	s.Crash(t)
	if m := c.receive(patience); m.words == "nothing" || m.wal != nil {
		t.Errorf("received %s %T of a server that has crashed", m.words, m.wal)
	}
	s.Start(t)
	if got := s.Confirmed(t); got > end {
		t.Errorf("confirmed_flush_lsn is %s after the crash, the client confirmed %s", got, end)
	}
	stream(t, s, end).mustRead("b")
}
