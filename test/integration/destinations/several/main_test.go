// Package several tests entries of databases that read one table and have destinations of their own, with the binary on real servers.
package several

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// entry is an entry of databases, with the destination that it has for itself.
type entry struct {
	site.Deployment
	name  string
	keys  string // more keys of the entry, each before a comma
	table string // the same for its table
}

func newEntry(s *site.Site, name string, source site.Source, to site.Broker) *entry {
	return &entry{Deployment: site.Deployment{Site: s, Source: source, Broker: to}, name: name}
}

// newHook returns an entry that posts to an endpoint of its own.
func newHook(s *site.Site, name string, source site.Source) (*entry, *brokers.Endpoint) {
	endpoint := brokers.NewEndpoint(s, nil)
	return newEntry(s, name, source, endpoint), endpoint
}

func (e *entry) yaml() string {
	broker := e.Broker.Keys()
	keys := []string{
		"name: " + e.name,
		"dsn: '$DSN'",
		strings.Replace(e.Source.Keys.Database, "$NAME", e.slot(), 1),
		"outbox: [{" + e.table + "table: outbox, topic: '$NAME.{aggregatetype}'}]",
		"checkpoint: {interval: 100ms, " + broker.Checkpoint + "}",
		broker.Top,
	}
	if broker.Sink != "" {
		keys = append(keys, "sink: {"+broker.Sink+"}")
	}
	return "{" + e.keys + strings.Join(slices.DeleteFunc(keys, func(key string) bool { return key == "" }), ", ") + "}"
}

func (e *entry) slot() string { return e.Name + "_" + e.name }

// configure writes a file with these entries.
func configure(entries ...*entry) {
	file := "databases:\n"
	for _, e := range entries {
		file += "- " + e.yaml() + "\n"
	}
	entries[0].Configure(file)
}

// awaitPassed waits until the entry's slot has confirmed all that is committed now.
func (e *entry) awaitPassed() {
	e.T.Helper()
	now := e.Query("SELECT pg_logical_emit_message(true, 'site', '')")
	e.AwaitQuery("0", "SELECT greatest($2 - confirmed_flush_lsn, 0) FROM pg_replication_slots WHERE slot_name = $1", e.slot(), now)
}

// bridgeStatus is a part of /status.
type bridgeStatus struct {
	Database, State string
	Sessions        int
}

// awaitState waits until the process has this state for the entry.
func (e *entry) awaitState(p *site.Process, state string) (found bridgeStatus) {
	e.T.Helper()
	site.Await(e.T, "the state "+state+" of "+e.name, func() error {
		if p.Ended() {
			e.T.Fatal("walferry has ended")
		}
		var all []bridgeStatus
		_, body := p.Get("/status")
		if err := json.Unmarshal([]byte(body), &all); err != nil {
			return err
		}
		i := slices.IndexFunc(all, func(s bridgeStatus) bool { return s.Database == e.name && s.State == state })
		if i < 0 {
			return fmt.Errorf("got %v", all)
		}
		found = all[i]
		return nil
	})
	return found
}

// dropConnections is the judge of an endpoint that is down.
func dropConnections(http.ResponseWriter, *http.Request, []receiver.Event) int {
	panic(http.ErrAbortHandler)
}
