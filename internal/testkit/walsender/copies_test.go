package walsender_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

func TestCopiesHaveTheTrapsOfPostgres(t *testing.T) {
	srv := walsender.New(walsender.Config{Slot: "s", Copies: &walsender.Copies{Slots: 4, TempLimit: 1 << 20}})
	defer srv.Close()
	start := srv.WALEnd()
	var points []event.LSN
	var commits []walsender.Committed
	for range 4 {
		commits, points = append(commits, srv.Commit(walsender.Tx{walsender.Message("p", nil)})), append(points, srv.WALEnd())
		srv.LogRestartPoint()
	}
	cfg, err := pgconn.ParseConfig("postgres://u@127.0.0.1/d?sslmode=disable")
	if err != nil {
		t.Fatal(err)
	}
	cfg.DialFunc = srv.Dial
	conn, err := pgconn.ConnectConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	ask := func(format string, args ...any) string {
		results, err := conn.Exec(t.Context(), fmt.Sprintf(format, args...)).ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("%s", results[0].Rows)
	}
	name := fmt.Sprint("copy", conn.PID())
	standsAt := func(slot string, restart, confirmed event.LSN) {
		t.Helper()
		if got, want := ask("/* walferry:place */ select '%s'", slot), fmt.Sprintf("[[%s %s 0]]", restart, confirmed); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if got := ask("/* walferry:fork */ select 's', 'copy' where used + 3 < most"); got != "[]" {
		t.Errorf("got %s, want no copy that takes a spare slot", got)
	}
	ask("/* walferry:fork */ select 's', 'copy' where used + 2 < most")
	for _, restart := range points[:2] { // the first call finds the first restart point, and the second the last
		ask("select pg_replication_slot_advance('%s', '%s')", name, commits[2].CommitLSN)
		standsAt(name, restart, commits[2].CommitLSN)
	}
	args := [][]byte{[]byte(name), []byte((commits[2].CommitLSN + 8).String()), []byte("messages"), []byte("true")}
	result := conn.ExecParams(t.Context(), "select data from pg_logical_slot_get_binary_changes($1, $2, null, $3, $4)", args, nil, nil, []int16{1}).Read()
	if result.Err != nil || len(result.Rows) != 3 {
		t.Errorf("got %d messages and %v, want the 3 of the transaction whose commit crosses the LSN", len(result.Rows), result.Err)
	}
	standsAt(name, points[1], commits[2].EndLSN)
	standsAt("s", start, start)
}
