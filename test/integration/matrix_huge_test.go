//go:build faults

package integration

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// hugeValues has values of half a gigabyte that are no events, and events that are as large.
func hugeValues(f *faultRun) {
	const size = 500_000_000
	for _, version := range []string{"14", "18"} {
		f.Run(version, func(t *testing.T) {
			pg := ownPostgres(t, version, servers.PostgresOptions{})
			w := hugeWorld(t, pg.DSN("postgres"), nil)
			want := w.writeHuge(size)
			for i, event := range []struct {
				sql     string
				payload int
			}{
				{"INSERT INTO outbox VALUES ('huge', 'order', 'k', NULL, 'T', repeat('x', $1))", size},
				{`SELECT pg_logical_emit_message(true, 'outbox', '{"payload":"' || repeat('\n', $1 / 2) || '","id":"huge","aggregatetype":"order","aggregateid":"k"}')`, size / 2},
			} {
				position := w.haltOnHuge(event.sql, size, event.payload)
				w.awaitNoWalsender() // it may be in the middle of a value
				walferry(t, "dlq", "add", "--config", w.configFile(""), position).exit(0)
				c := walferry(t, "run", "--until-lsn", w.walEnd(), "--config", w.configFile(""))
				if peak := c.peakRSS(); peak > size+2*hugeRSS {
					t.Errorf("the dead letter took %d bytes for an event of %d", peak, size)
				}
				c.exit(0)
				if letters := w.deadLetters(); len(letters) != i+1 || len(letters[i].Value) < size {
					t.Errorf("%d dead letters, want %d, the last with the whole event", len(letters), i+1)
				}
				want = append(want, w.small()...)
			}
			w.drainAll()
			w.mustPublish("order", want)
			f.events += len(want)
		})
	}
}
