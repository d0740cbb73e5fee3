package services

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/commands/switchover"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/outbox"
)

// A service with no right but INSERT writes to the table of polling, and Check follows the way to the WAL.
func TestOutboxWithPolling(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		events, role := filepath.Join(t.TempDir(), "events"), db.name+"_service"
		text := fmt.Sprintf("databases: [{name: %s, dsn: '%s', source: poll, outbox: [{table: outbox}]}]\nsink: {file: %s}", db.name, db.dsn, events)
		cfg, err := config.Parse("test.yaml", []byte(text), os.LookupEnv)
		must(err)
		o, quiet := wiring.Process{}.OpenEntry(cfg, cfg.Databases[0], zerolog.Nop()), func(string) {}
		must(setup.Run(t.Context(), o, quiet))
		w, other := newWriter(t, outbox.Config{}), newWriter(t, outbox.Config{Table: "other"})
		db.exec(other.Schema() + "; CREATE ROLE " + role + " LOGIN; GRANT INSERT ON outbox, other TO " + role)
		t.Cleanup(func() { _, _ = db.conn.Exec(context.Background(), "DROP OWNED BY "+role+"; DROP ROLE "+role) })
		dsn := changed(t, db.dsn, func(u *url.URL) { u.User = url.User(role) })
		checks(t, w, dsn)
		checks(t, other, dsn, "polls this database, but not table public.other")
		checks(t, newWriter(t, outbox.Config{MessagePrefix: "outbox"}), dsn, "finds no logical messages")

		event := func(payload string) outbox.Event {
			return outbox.Event{AggregateType: "order", AggregateID: "k", Type: "placed", Payload: []byte(payload)}
		}
		must(pgx.BeginFunc(t.Context(), connect(t, dsn), func(tx pgx.Tx) error {
			must(w.Write(t.Context(), tx, event(`"one"`)))
			return w.Write(t.Context(), tx, event(`"two"`), event(`"three"`))
		}))
		cutover, err := switchover.Run(t.Context(), switchover.Options{DB: o, Publication: "walferry", Timeout: time.Minute, Say: quiet})
		must(err)
		published, err := os.ReadFile(events)
		must(err)
		if lines := strings.Split(string(published), "\n"); len(lines) != 4 || !strings.Contains(lines[0], "one") || !strings.Contains(lines[2], "three") {
			t.Errorf("got %s, want one, two and three", published)
		}
		checks(t, w, dsn)
		db.exec("SELECT pg_drop_replication_slot($1)", cutover.Slot)
		checks(t, w, dsn, "polling has ended, and this database has no replication slot")
	})
}
