// Package bounds tests the limits of what walferry keeps and touches: the WAL of its slots, its dead letters, and the state of other deployments.
package bounds

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// The keys of a database that choose its source.
const (
	fromWAL = "slot: walferry_$SHOP, publication: p"
	polled  = "source: poll, poll: {interval: 20ms, lease: 2s}"
)

func onEachSource(t *testing.T, test func(t *testing.T, source string)) {
	t.Parallel()
	for name, source := range map[string]string{"wal": fromWAL, "poll": polled} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, source)
		})
	}
}

// shop is a deployment that publishes to a file, and keeps its state in Postgres.
type shop struct {
	*site.Site
	name  string
	store *site.Site // has the state
}

// newShop returns a shop that keeps its state in its own database.
func newShop(s *site.Site) *shop { return &shop{s, s.Name, s} }

// configure writes the configuration, with more keys for the database and for its table.
func (s *shop) configure(database, table string) *shop {
	state := "store: postgres"
	if s.store != s.Site {
		state += ", dsn: '" + s.store.DSN + "'"
	}
	s.Configure(strings.ReplaceAll(fmt.Sprintf(`
databases: [{name: $SHOP, dsn: '$DSN', %s, outbox: [{table: outbox, %s}]}]
sink: {%s}
state: {%s}
checkpoint: {interval: 100ms}`, database, table, brokers.File(s.Site).Keys().Sink, state), "$SHOP", s.name))
	return s
}

// await waits until the file has a text.
func (s *shop) await(text string) {
	s.T.Helper()
	site.Await(s.T, "the event "+text, func() error {
		events := brokers.File(s.Site).Messages()
		if !slices.ContainsFunc(events, func(m site.Message) bool { return strings.Contains(m.Value, text) }) {
			return fmt.Errorf("got %v", events)
		}
		return nil
	})
}

func (s *shop) write(text string) { s.Exec(site.InsertOutbox, "k", `"`+text+`"`) }

// writePoison writes an event that has no valid topic with any broker.
func (s *shop) writePoison(text string) {
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('no topic!' || chr(9), 'p', 'placed', $1)", `"`+text+`"`)
}
