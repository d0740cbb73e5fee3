package compat

import "fmt"

// Some recordings name transactions. A test gives its rows the same ones, on a new server, which is still far below these.
const (
	earlyTransaction = 2000
	lateTransaction  = 3000
)

// skipTo makes xid the ID of the server's next transaction. Nothing else may write meanwhile.
func (w *world) skipTo(xid int) {
	w.Helper()
	w.exec(fmt.Sprintf("do $$ begin while pg_current_xact_id()::text::int < %d loop commit; end loop; end $$", xid-1))
	if got := w.text("select pg_snapshot_xmax(pg_current_snapshot())::text"); got != fmt.Sprint(xid) {
		w.Fatalf("got the next transaction %s, want %d", got, xid)
	}
}
