package contract

import (
	"slices"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/event"
)

// testOrder: transactions come complete and one after another, in the order of their commits.
func testOrder(t *testing.T, s Server) {
	s.Commit(t, Tx{row("a1"), row("a2"), row("a3")}, Tx{row("b1"), row("b2")}, Tx{row("c1")})
	s.Commit(t, Tx{row("d1")})
	txs := stream(t, s, 0).mustRead("a1 a2 a3,b1 b2,c1,d1")
	for i, tx := range txs[1:] {
		if before := txs[i]; tx.commit < before.end || tx.xid == before.xid {
			t.Errorf("transaction %+v comes after %+v", tx, before)
		}
	}
}

// testMessages: a message that is not transactional comes at once, without a transaction, even if the one that wrote it aborts. All
// messages are only for clients that ask for them.
func testMessages(t *testing.T, s Server) {
	s.Commit(t, Tx{row("a1"), {Kind: Message, Text: "a2"}, row("a3"), {Kind: AtOnce, Text: "now"}, row("a4")})
	s.Commit(t, Tx{{Kind: Message, Text: "b1"}})
	s.Commit(t, Tx{row("c1")})
	c := stream(t, s, 0)
	txs := c.mustRead("now,a1 a2 a3 a4,b1,c1")
	if txs[0].xid != 0 || txs[0].commit >= txs[1].commit {
		t.Errorf("the first transaction is %+v, want a message without one before %+v", txs[0], txs[1])
	}
	c.close(s)
	c = connect(t, s)
	if err := c.start(0); err != nil {
		t.Fatal(err)
	}
	c.mustRead("a1 a3 a4,c1")
}

// testRelation: a table is described before its first row in each stream, and again after a change.
func testRelation(t *testing.T, s Server) {
	s.Commit(t, Tx{row("a"), row("b")})
	s.AddColumn(t)
	s.Commit(t, Tx{row("c"), row("d")})
	for range 2 {
		c := stream(t, s, 0)
		if got, want := words(c.until("d")), "+ a b,+ c d"; got != want {
			t.Errorf("received %s, want %s", got, want)
		}
		c.close(s)
	}
}

// group commits three transactions and reads them. The second one begins to commit exactly where the first one ends.
func group(t *testing.T, s Server) []transaction {
	t.Helper()
	for range 10 { // a server may write other WAL between two commits
		s.Commit(t, Tx{row("a")}, Tx{row("b")}, Tx{row("c")})
		c := stream(t, s, 0)
		txs := c.mustRead("a,b,c")
		if txs[0].end == txs[1].commit {
			c.close(s)
			return txs
		}
		c.mustConfirm(s, txs[2].end)
	}
	t.Fatal("no transaction begins to commit where the one before ends")
	return nil
}

// testStart: a stream has all transactions with a commit LSN >= the start LSN. The slot does not move.
func testStart(t *testing.T, s Server) {
	before := s.Confirmed(t)
	txs := group(t, s)
	if confirmed := s.Confirmed(t); confirmed > before {
		before = confirmed
	}
	for _, test := range []struct {
		at   event.LSN
		want string
	}{
		{0, "a,b,c"},
		{before - 1000, "a,b,c"},
		{txs[0].commit, "a,b,c"},
		{txs[0].commit + 1, "b,c"},
		{txs[0].end, "b,c"},
		{txs[0].end + 1, "c"},
		{txs[2].commit, "c"},
		{0, "a,b,c"},
	} {
		c := stream(t, s, test.at)
		again := c.mustRead(test.want)
		if original := txs[len(txs)-len(again):]; again[0].commit != original[0].commit || again[0].xid != original[0].xid {
			t.Errorf("%+v comes again as %+v", original[0], again[0])
		}
		c.close(s)
		if got := s.Confirmed(t); got != before {
			t.Errorf("confirmed_flush_lsn is %s after a stream from %s, want %s", got, test.at, before)
		}
	}
}

// testConfirm: the next stream begins at the LSN that the client confirmed, whether or not that makes sense.
func testConfirm(t *testing.T, s Server) {
	txs := group(t, s)
	for _, test := range []struct {
		lsn  event.LSN
		want string
	}{
		{txs[0].commit, "a,b,c"},
		{txs[0].end, "b,c"},
		{txs[0].end + 1, "c"}, // b is lost
		{txs[2].end + 10_000, "e"},
	} {
		stream(t, s, 0).mustConfirm(s, test.lsn)
		if test.want == "e" { // d commits before what is confirmed, and is lost
			s.Commit(t, Tx{row("d")})
			s.Commit(t, Tx{{Kind: Other}})
			s.Commit(t, Tx{row("e")})
		}
		c := stream(t, s, txs[0].commit)
		c.mustRead(test.want)
		c.close(s)
	}
}

// testConfirmedStays: confirmed_flush_lsn does not go back, whatever the client says.
func testConfirmedStays(t *testing.T, s Server) {
	txs := group(t, s)
	c := stream(t, s, 0)
	c.mustRead("a,b,c")
	c.confirm(txs[1].end, false)
	await(t, "the slot to move", func() bool { return s.Confirmed(t) == txs[1].end })
	c.confirm(txs[0].end, false)
	c.quiet()
	if got := s.Confirmed(t); got != txs[1].end {
		t.Errorf("confirmed_flush_lsn went from %s to %s", txs[1].end, got)
	}
	c.close(s)
	stream(t, s, 0).mustRead("c")
}

// testAdvance: pg_replication_slot_advance confirms too, but not while a walsender holds the slot, not backwards, and not more than there is.
func testAdvance(t *testing.T, s Server) {
	txs := group(t, s)
	mustFail := func(to event.LSN, code string) {
		t.Helper()
		if got := sqlState(s.Advance(t, to)); got != code {
			t.Errorf("advance to %s: %s, want %s", to, got, code)
		}
	}
	c := stream(t, s, 0)
	c.mustRead("a,b,c")
	mustFail(txs[0].end, "55006")
	c.close(s)
	mustFail(txs[0].end, "")
	mustFail(txs[0].end, "")
	mustFail(txs[0].commit, "55000")
	if got := s.Confirmed(t); got != txs[0].end {
		t.Errorf("confirmed_flush_lsn is %s, want %s", got, txs[0].end)
	}
	c = stream(t, s, 0)
	c.mustRead("b,c")
	c.close(s)
	mustFail(txs[2].end+1_000_000, "")
	s.Commit(t, Tx{row("d")})
	stream(t, s, 0).mustRead("d")
}

// testOpenTransaction: a keepalive may cover changes of a transaction that is still open. To confirm it loses none of them.
func testOpenTransaction(t *testing.T, s Server) {
	s.Commit(t, Tx{row("a1"), {Kind: Meanwhile, Do: func() {
		s.Commit(t, Tx{row("b"), {Kind: Other}})
		c := stream(t, s, 0)
		end := c.mustRead("b")[0].end
		for c.told < end {
			c.keepalive()
		}
		c.mustConfirm(s, c.told)
	}}, row("a2")})
	stream(t, s, 0).mustRead("a1 a2")
}

// testLargeTransaction: while a client reads nothing, it can still ask. The answer comes inside of the transaction. It does not cover the
// transaction's commit, so to confirm it loses nothing.
func testLargeTransaction(t *testing.T, s Server) {
	large := Tx{row("first")}
	for range 200 { // more than all buffers between server and client
		large = append(large, Change{Text: "large", Size: 100_000})
	}
	s.Commit(t, append(large, row("last")))
	c := stream(t, s, 0)
	<-time.After(moment)
	c.confirm(s.Confirmed(t), true)
	tx := c.until("last")[0]
	if len(tx.keepalives) == 0 || slices.Max(tx.keepalives) > tx.commit {
		t.Fatalf("the answers inside of the transaction that commits at %s are %s, want some up to that", tx.commit, tx.keepalives)
	}
	c.mustConfirm(s, slices.Max(tx.keepalives))
	c = stream(t, s, 0)
	again := c.until("last")[0]
	if again.commit != tx.commit || !slices.Equal(again.changes, tx.changes) {
		t.Errorf("%d of %d changes came again", len(again.changes), len(tx.changes))
	}
	c.close(s)
	c = stream(t, s, 0)
	for c.receive(patience).wal == nil {
	}
	_ = c.Conn().Close() // in the middle
	awaitFree(t, s)
}
