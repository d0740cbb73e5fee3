package site

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// reservable is a server on which tests take turns.
type reservable struct {
	version string
	server  func() (*servers.PG, error)
	holder  string // the name of a top-level test
	holds   int    // how often that test and its subtests have reserved it; 0 if it is free
}

// pool grows to as many servers of a version as tests need at one time.
var pool struct {
	mu      sync.Mutex
	servers []*reservable
}

// ReservePostgres returns a server of this version that no other test uses until t ends. A test and its subtests get the same one.
// It is for tests that depend on what belongs to the whole server: WAL, transaction IDs, slots, roles and settings.
func ReservePostgres(t *testing.T, version string) *servers.PG {
	t.Helper()
	holder, _, _ := strings.Cut(t.Name(), "/")

	pool.mu.Lock()
	reserved := serverFor(context.WithoutCancel(t.Context()), holder, version)
	reserved.holder = holder
	reserved.holds++
	pool.mu.Unlock()

	t.Cleanup(func() {
		pool.mu.Lock()
		defer pool.mu.Unlock()
		reserved.holds--
	})
	pg, err := reserved.server()
	if err != nil {
		t.Fatal(err)
	}
	return pg
}

// serverFor returns the server that the holder has, or else a free one, or else a new one. The caller holds pool.mu.
func serverFor(ctx context.Context, holder, version string) *reservable {
	var free *reservable
	for _, r := range pool.servers {
		switch {
		case r.version != version:
		case r.holds > 0 && r.holder == holder:
			return r
		case r.holds == 0 && free == nil:
			free = r
		}
	}
	if free != nil {
		return free
	}
	start := func() (*servers.PG, error) { return startPostgres(ctx, version) }
	added := &reservable{version: version, server: sync.OnceValues(start)}
	pool.servers = append(pool.servers, added)
	return added
}
