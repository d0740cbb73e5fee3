package contract

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/walferry/walferry/internal/event"
)

// patience limits every wait for something that must happen. moment is how long a test waits for something that must not.
const (
	patience = 30 * time.Second
	moment   = 500 * time.Millisecond
)

// client is a replication connection.
type client struct {
	*pgconn.PgConn
	t    *testing.T
	told event.LSN // the highest walEnd of a keepalive
}

func connect(t *testing.T, s Server) *client {
	t.Helper()
	conn, err := s.Connect(t)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })
	return &client{PgConn: conn, t: t}
}

// stream connects and starts to stream.
func stream(t *testing.T, s Server, at event.LSN) *client {
	t.Helper()
	c := connect(t, s)
	if err := c.start(at, "messages 'true'"); err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *client) start(at event.LSN, options ...string) error {
	return pglogrepl.StartReplication(c.t.Context(), c.PgConn, Slot, pglogrepl.LSN(at), pglogrepl.StartReplicationOptions{
		PluginArgs: append(options, "proto_version '1'", "publication_names '"+Slot+"'"),
	})
}

// close ends the connection and waits until the slot is free.
func (c *client) close(s Server) {
	c.t.Helper()
	_ = c.Close(c.t.Context())
	awaitFree(c.t, s)
}

func awaitFree(t *testing.T, s Server) {
	t.Helper()
	await(t, "the slot to be free", func() bool { return s.Holder(t) == 0 })
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !done(); <-time.After(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waited %s for %s", patience, what)
		}
	}
}

// confirm sends what walferry sends: a status update with all positions, and one without a flush position.
func (c *client) confirm(lsn event.LSN, reply bool) {
	c.t.Helper()
	for _, flush := range []event.LSN{lsn, 0} {
		update := []byte{pglogrepl.StandbyStatusUpdateByteID}
		for _, position := range []event.LSN{lsn, flush, lsn, 0} { // write, flush, apply, and the time
			update = binary.BigEndian.AppendUint64(update, uint64(position))
		}
		update = append(update, 0)
		if reply && flush == lsn {
			update[len(update)-1] = 1
		}
		c.Frontend().Send(&pgproto3.CopyData{Data: update})
	}
	if err := c.Frontend().Flush(); err != nil {
		c.t.Fatal(err)
	}
}

// mustConfirm confirms lsn, and ends the connection when the slot is there.
func (c *client) mustConfirm(s Server, lsn event.LSN) {
	c.t.Helper()
	c.confirm(lsn, false)
	await(c.t, "the slot to be at "+lsn.String(), func() bool { return s.Confirmed(c.t) == lsn })
	c.close(s)
}

// message is a message of the server: one of the stream, or any other in words.
type message struct {
	lsn       event.LSN // WALStart of WAL, walEnd of a keepalive
	keepalive bool
	reply     bool              // the keepalive asks for a reply
	wal       pglogrepl.Message // nil: no WAL
	words     string
}

// receive returns the next message. Its words are "nothing" if none comes in time, and "EOF" if the server has closed the connection.
func (c *client) receive(wait time.Duration) message {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), wait)
	defer cancel()
	msg, err := c.ReceiveMessage(ctx)
	refused, isRefused := errors.AsType[*pgconn.PgError](err)
	data, isData := msg.(*pgproto3.CopyData)
	switch {
	case isRefused:
		return message{words: refused.Severity + " " + refused.Code}
	case errors.Is(err, context.DeadlineExceeded):
		return message{words: "nothing"}
	case err != nil && strings.Contains(err.Error(), "EOF"):
		return message{words: "EOF"}
	case err != nil:
		return message{words: err.Error()}
	case !isData:
		if done, ok := msg.(*pgproto3.CommandComplete); ok {
			return message{words: string(done.CommandTag)}
		}
		return message{words: strings.TrimPrefix(fmt.Sprintf("%T", msg), "*pgproto3.")}
	}
	if data.Data[0] == pglogrepl.PrimaryKeepaliveMessageByteID {
		k, err := pglogrepl.ParsePrimaryKeepaliveMessage(data.Data[1:])
		if err != nil {
			c.t.Fatal(err)
		}
		c.told = max(c.told, event.LSN(k.ServerWALEnd))
		return message{lsn: event.LSN(k.ServerWALEnd), keepalive: true, reply: k.ReplyRequested}
	}
	x, err := pglogrepl.ParseXLogData(data.Data[1:])
	if err != nil {
		c.t.Fatal(err)
	}
	wal, err := pglogrepl.Parse(x.WALData)
	if err != nil {
		c.t.Fatal(err)
	}
	return message{lsn: event.LSN(x.WALStart), wal: wal}
}

// mustReceive receives messages that are not of the stream. Those of the stream before them do not matter.
func (c *client) mustReceive(want ...string) {
	c.t.Helper()
	for _, w := range want {
		m := c.receive(patience)
		for m.keepalive || m.wal != nil {
			m = c.receive(patience)
		}
		if m.words != w {
			c.t.Fatalf("received %s, want %s", m.words, w)
		}
	}
}

// transaction is one as it was received.
type transaction struct {
	xid         uint32
	commit, end event.LSN
	changes     []string    // ids of rows and contents of messages; "+" for a relation
	keepalives  []event.LSN // inside of it
}

// until reads transactions until one with this change has committed. It leaves out empty ones, which Postgres 14 sends. A message that is not
// transactional is a transaction without an xid.
func (c *client) until(last string) (txs []transaction) {
	c.t.Helper()
	var open *transaction
	for found := false; !found || open != nil; {
		m := c.receive(patience)
		switch wal := m.wal.(type) {
		case nil:
			if !m.keepalive {
				c.t.Fatalf("received %s, want %s", m.words, last)
			}
			if open != nil {
				open.keepalives = append(open.keepalives, m.lsn)
			}
			continue
		case *pglogrepl.BeginMessage:
			if open != nil {
				c.t.Fatal("a transaction began inside another")
			}
			open = &transaction{xid: wal.Xid, commit: event.LSN(wal.FinalLSN)}
			if c.told > open.commit {
				c.t.Errorf("a keepalive had walEnd %s, and then a transaction that commits at %s came: to confirm the one would lose the other",
					c.told, open.commit)
			}
			continue
		case *pglogrepl.CommitMessage:
			open.end = event.LSN(wal.TransactionEndLSN)
			if event.LSN(wal.CommitLSN) != open.commit || open.end <= open.commit || m.lsn != open.end {
				c.t.Errorf("COMMIT %s to %s at %s ends BEGIN %s", wal.CommitLSN, open.end, m.lsn, open.commit)
			}
			if len(open.changes) > 0 {
				txs = append(txs, *open)
			}
			open = nil
			continue
		case *pglogrepl.LogicalDecodingMessage:
			if event.LSN(wal.LSN) != m.lsn || wal.Prefix != Slot {
				c.t.Errorf("message %s with the LSN %s is at %s", wal.Prefix, wal.LSN, m.lsn)
			}
			if !wal.Transactional {
				if open != nil {
					c.t.Error("a message that is not transactional came inside a transaction")
				}
				txs = append(txs, transaction{changes: []string{string(wal.Content)}, commit: m.lsn})
				found = found || string(wal.Content) == last
				continue
			}
		}
		change := changeOf(m.wal)
		found = found || change == last
		open.changes = append(open.changes, change)
		if change != "+" && m.lsn > open.commit || change == "+" && m.lsn != 0 {
			c.t.Errorf("%s is at %s, its transaction commits at %s", change, m.lsn, open.commit)
		}
	}
	return txs
}

func changeOf(wal pglogrepl.Message) string {
	switch wal := wal.(type) {
	case *pglogrepl.RelationMessage:
		return "+"
	case *pglogrepl.InsertMessage:
		return string(wal.Tuple.Columns[0].Data)
	case *pglogrepl.LogicalDecodingMessage:
		return string(wal.Content)
	}
	return fmt.Sprintf("%T", wal)
}

// mustRead is until, and checks what was read: changes separated by spaces, transactions by commas. It leaves out relations.
func (c *client) mustRead(want string) []transaction {
	c.t.Helper()
	txs := c.until(want[strings.LastIndexAny(want, " ,")+1:])
	if got := strings.ReplaceAll(words(txs), "+ ", ""); got != want {
		c.t.Fatalf("received %q, want %q", got, want)
	}
	return txs
}

func words(txs []transaction) string {
	var all []string
	for _, tx := range txs {
		all = append(all, strings.Join(tx.changes, " "))
	}
	return strings.Join(all, ",")
}
