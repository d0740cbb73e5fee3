//go:build faults

package faults

import (
	"context"
	"strings"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// unsendable has rows that Postgres cannot send: of a table that is none of walferry's, and one whose text would be larger than any
// message.
func unsendable(f *faultRun) {
	pg := world.OwnPostgres(f.T, "18", servers.PostgresOptions{Settings: map[string]string{"track_commit_timestamp": "on"}})
	w := world.Bare(f.T, pg.DSN("postgres"), world.Windows1252, nil)
	w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload bytea); CREATE TABLE notes (t text)")
	w.Exec("CREATE PUBLICATION walferry FOR ALL TABLES")
	w.Setup()
	write := func(id string) string { return "INSERT INTO outbox VALUES ('" + id + "', 'order', 'k', 'T', 'x');" }
	w.Exec("BEGIN;" + write("1") + "INSERT INTO notes VALUES (chr(129));" + write("2") + "SAVEPOINT s;" + write("3") + "COMMIT")
	w.Exec("BEGIN;" + write("4") + "INSERT INTO outbox VALUES ('bad', 'order', 'k', 'T', convert_to(repeat('x', 600000000), 'UTF8'));" + write("5") + "COMMIT")
	w.Exec(write("6"))
	for _, why := range []string{"22P05", "XX000"} {
		w.MustStop(bridge.Poison, why)
		at, err := event.ParsePosition(w.Commands().PositionOfPoison())
		if err != nil {
			f.Fatal(err)
		}
		r, err := w.Commands().Recovering(f.Context(), func(ctx context.Context, o recovery.Options) (*recovery.Report, error) {
			return recovery.Skip(ctx, o, at)
		}, nil)
		if err != nil {
			f.Fatal(err)
		}
		f.note("%s: %d rows saved, %d lost;", why, r.Sent, r.Lost)
		if strings.Contains(strings.Join(r.Said, " "), "SAVEPOINT") {
			f.Errorf("with commit times savepoints are known: %v", r.Said)
		}
	}
	w.DrainAll()
	if got := strings.Join(world.IdsOf(w.Records()), " "); got != "1 2 3 4 5 6" {
		f.Errorf("published %s", got)
	}
}
