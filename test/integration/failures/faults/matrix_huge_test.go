//go:build faults

package faults

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// hugeValues has values of half a gigabyte that are no events, and events that are as large.
func hugeValues(f *faultRun) {
	const size = 500_000_000
	for _, version := range []string{"14", "18"} {
		f.Run(version, func(t *testing.T) {
			pg := world.OwnPostgres(t, version, servers.PostgresOptions{})
			w := world.HugeWorld(t, pg.DSN("postgres"), nil)
			want := w.Postgres().WriteHuge(size)
			for i, event := range []struct {
				sql     string
				payload int
			}{
				{"INSERT INTO outbox VALUES ('huge', 'order', 'k', NULL, 'T', repeat('x', $1))", size},
				{`SELECT pg_logical_emit_message(true, 'outbox', '{"payload":"' || repeat('\n', $1 / 2) || '","id":"huge","aggregatetype":"order","aggregateid":"k"}')`, size / 2},
			} {
				position := w.Commands().HaltOnHuge(event.sql, size, event.payload)
				w.Postgres().AwaitNoWalsender() // it may be in the middle of a value
				world.Walferry(t, "dlq", "add", "--discard-payload", "--config", w.ConfigFile(""), position).Exit(0)
				c := world.Walferry(t, "run", "--until-lsn", w.Postgres().WALEnd(), "--config", w.ConfigFile(""))
				if peak := c.PeakRSS(); peak > 2*world.HugeRSS {
					t.Errorf("the dead letter took %d bytes for an event of %d", peak, size)
				}
				c.Exit(0)
				if letters := w.Kafka().DeadLetters(); len(letters) != i+1 || world.Header(letters[i], "walferry-id") != "huge" {
					t.Errorf("%d dead letters, want %d, the last with the id of the event", len(letters), i+1)
				}
				want = append(want, w.Postgres().Small()...)
			}
			w.DrainAll()
			w.MustPublish("order", want)
			f.events += len(want)
		})
	}
}
