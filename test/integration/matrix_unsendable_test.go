//go:build faults

package integration

import (
	"context"
	"strings"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/ops/recovery"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// unsendable has rows that Postgres cannot send: of a table that is none of walferry's, and one whose text would be larger than any
// message.
func unsendable(f *faultRun) {
	pg := ownPostgres(f.T, "18", servers.PostgresOptions{Settings: map[string]string{"track_commit_timestamp": "on"}})
	w := bareWorld(f.T, pg.DSN("postgres"), windows1252, nil)
	w.exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload bytea); CREATE TABLE notes (t text)")
	w.exec("CREATE PUBLICATION walferry FOR ALL TABLES")
	w.setup()
	write := func(id string) string { return "INSERT INTO outbox VALUES ('" + id + "', 'order', 'k', 'T', 'x');" }
	w.exec("BEGIN;" + write("1") + "INSERT INTO notes VALUES (chr(129));" + write("2") + "SAVEPOINT s;" + write("3") + "COMMIT")
	w.exec("BEGIN;" + write("4") + "INSERT INTO outbox VALUES ('bad', 'order', 'k', 'T', convert_to(repeat('x', 600000000), 'UTF8'));" + write("5") + "COMMIT")
	w.exec(write("6"))
	for _, why := range []string{"22P05", "XX000"} {
		w.mustStop(bridge.Poison, why)
		at, err := event.ParsePosition(w.positionOfPoison())
		if err != nil {
			f.Fatal(err)
		}
		r, err := w.recovering(f.Context(), func(ctx context.Context, o recovery.Options) (*recovery.Report, error) {
			return recovery.Skip(ctx, o, at)
		}, nil)
		if err != nil {
			f.Fatal(err)
		}
		f.note("%s: %d rows saved, %d lost;", why, r.Sent, r.Lost)
		if strings.Contains(strings.Join(r.said, " "), "SAVEPOINT") {
			f.Errorf("with commit times savepoints are known: %v", r.said)
		}
	}
	w.drainAll()
	if got := strings.Join(idsOf(w.records()), " "); got != "1 2 3 4 5 6" {
		f.Errorf("published %s", got)
	}
}
